{{- define "quorate.ingress" }}
    - from:
        - podSelector:
            matchLabels:
              {{- include "quorate.selector" . | nindent 14 }}
      ports:
        - port: peers
        - port: liveness
    {{- $isPrivate := .Values.networkPolicy.privateClientPort }}
    {{- if or .Values.networkPolicy.clientsFrom .Values.networkPolicy.monitoringFrom $isPrivate }}
    {{- range $port, $from := dict "clients" .Values.networkPolicy.clientsFrom "http" .Values.networkPolicy.monitoringFrom }}
    - ports:
        - port: {{ $port }}
      {{- if or $from (and $isPrivate (eq $port "clients")) }}
      from:
        {{- with $from }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- range list "quorate.selector" "quorate.toolLabels" }}
        - podSelector:
            matchLabels:
              {{- include . $ | nindent 14 }}
        {{- end }}
      {{- end }}
    {{- end }}
    {{- else }}
    - ports:
        - port: clients
        - port: http
    {{- end }}
    {{- with .Values.extraPorts }}
    - ports:
        {{- range . }}
        - port: {{ .name | quote }}
        {{- end }}
      {{- with $.Values.networkPolicy.programFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
{{- end }}
{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "quorate.selector" . | nindent 6 }}
  policyTypes:
    - Ingress
  ingress:
    {{- include "quorate.ingress" . }}
{{- if .Values.operatorPort }}
---
# This policy stays when operatorPort is turned off, because the reconciler needs the port to replace the pods that
# have it. It selects only those pods, and repeats the rules above so that it can stand alone.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "quorate.metadata" (list . "-operators") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
spec:
  podSelector:
    matchLabels:
      {{- include "quorate.selector" . | nindent 6 }}
      quorate/operator-port: "true"
  policyTypes:
    - Ingress
  ingress:
    {{- include "quorate.ingress" . }}
    - ports:
        - port: operators
      from:
        {{- with .Values.networkPolicy.operatorsFrom }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- range list "quorate.selector" "quorate.toolLabels" }}
        - podSelector:
            matchLabels:
              {{- include . $ | nindent 14 }}
        {{- end }}
{{- end }}
{{- end }}
