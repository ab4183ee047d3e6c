{{- if not .Values.kustomizeBase -}}
# Empty pods form a cluster only when this many have responded. It is not in the pod template, so scaling restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
data:
  group-size: {{ .Values.replicas | quote }}
  # The next upgrade compares its values with these.
  restore.file: {{ .Values.restore.file | quote }}
  recover.from: {{ .Values.recover.from | quote }}
  rebuild: {{ include "quorate.rebuildName" . | quote }}
---
{{ end -}}
# The reconciler records here which pods a restore or a recovery has reached, and which members it is removing.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list . "-rebuilds") | nindent 2 }}
