{{- /* Helm knows the kinds only when it talks to a cluster. The output of `helm template` is applied whole, hooks and all. */}}
{{- if .Capabilities.APIVersions.Has "v1/Pod" -}}
# `helm test`: every pod is a voter, is connected to the leader, serves linearizable reads and accepts puts.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "quorate.name" . }}-test
  labels:
    {{- include "quorate.toolLabels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  {{- $args := list "kubernetes" "reconcile" (print "--statefulset=" (include "quorate.name" .)) "--check" "--deadline-ms=60s" }}
  {{- include "quorate.commandPod" (dict "root" . "args" $args "kubernetes" true "resources" .Values.reconciler.resources) | nindent 2 }}
{{- end }}
