{{- if .Values.monitoring.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      {{- include "quorate.selector" . | nindent 6 }}
  endpoints:
    {{- $name := include "quorate.name" . }}
    {{- $policy := .Values.networkPolicy }}
    {{- $isLimited := or .Values.operatorPort (and $policy.enabled (or $policy.clientsFrom $policy.privateClientPort)) }}
    {{- $byDefault := not (or $isLimited .Values.openClientPort) }}
    {{- if kindIs "bool" .Values.monitoring.login | ternary .Values.monitoring.login $byDefault }}
    # The viewer's login shows the names of pools and roles.
    - port: {{ .Values.operatorPort | ternary "operators" "clients" }}
      scheme: https
      basicAuth:
        username: {name: {{ $name }}-viewer, key: username}
        password: {name: {{ $name }}-viewer, key: password}
      tlsConfig:
        # Every pod's certificate has this name.
        serverName: {{ $name }}-0.{{ $name }}-peers.{{ .Release.Namespace }}.svc
        ca:
          secret: {name: {{ include "quorate.tlsSecret" . | default (print $name "-viewer") | quote }}, key: ca.crt}
        {{- with .Values.tls.clientSecretName }}
        cert:
          secret: {name: {{ . | quote }}, key: tls.crt}
        keySecret: {name: {{ . | quote }}, key: tls.key}
        {{- end }}
    {{- else }}
    - port: http
    {{- end }}
      interval: 15s
      relabelings:
        # The headless Service has every pod once, also while it is not ready.
        - {action: keep, sourceLabels: [__meta_kubernetes_service_name], regex: {{ $name }}-peers}
        # The alerts and the dashboard expect a job that begins with quorate.
        - {action: replace, targetLabel: job, replacement: "quorate-{{ .Release.Name }}{{ with .Values.nameOverride }}-{{ . }}{{ end }}"}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- .Files.Get "files/alerts.yaml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
