{{- if .Values.monitoring.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  # Only the headless Service has this port, and it includes unready pods.
  selector:
    matchLabels:
      {{- include "quorate.selector" . | nindent 6 }}
  endpoints:
    - port: http
      interval: 15s
      relabelings:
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
