{{- if .Values.networkPolicy.enabled -}}
# Without TLS, only this policy decides who may act as a replica.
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
