{{- if .Values.backup.enabled }}
{{- /* The alert QuorateBackupOld finds the CronJob by the word quorate in its name. */}}
{{- $suffix := include "quorate.name" . | contains "quorate" | ternary "-backup" "-quorate-backup" -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "quorate.metadata" (list . $suffix) | nindent 2 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A Job that hangs would block all later ones.
      activeDeadlineSeconds: 3600
      template:
        metadata:
          labels:
            {{- include "quorate.toolLabels" . | nindent 12 }}
        spec:
          restartPolicy: Never
          {{- /* Verifying a backup loads the whole state, so it needs a replica's memory. */}}
          {{- $args := list "snapshot" "save" "/backup" (print "--keep=" (int64 .Values.backup.keep)) "--output=json" "--deadline-ms=60s" }}
          {{- /* On the chart's own claim, another cluster id can only be a predecessor, as before a restore. */}}
          {{- if not .Values.backup.existingClaim }}
          {{- $args = append $args "--prune-other-clusters" }}
          {{- end }}
          {{- /* Other releases may use an existing claim too. Each prunes only the files with its prefix. */}}
          {{- $prefix := dict "QUORATE_BACKUP_PREFIX" (printf "$(NAMESPACE).%s" (include "quorate.name" .)) }}
          {{- $env := empty .Values.backup.existingClaim | ternary dict $prefix }}
          {{- include "quorate.commandPod" (dict "root" . "args" $args "env" $env "resources" .Values.resources "claim" (include "quorate.backupClaim" .)) | nindent 10 }}
{{- if not .Values.backup.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ include "quorate.backupClaim" . }}
  # Not the replicas' labels, so that deleting their claims by label spares the backups.
  labels:
    {{- include "quorate.toolLabels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  accessModes:
    - {{ .Values.backup.accessMode }}
  {{- $live := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (include "quorate.backupClaim" .) }}
  {{- with .Values.backup.className | default (include "quorate.globalStorageClass" (list . $live)) }}
  storageClassName: {{ . | quote }}
  {{- end }}
  resources:
    requests:
      {{- /* A claim cannot shrink, and many classes cannot grow one. */}}
      storage: {{ .Values.backup.size | default (dig "spec" "resources" "requests" "storage" "32Gi" $live) }}
{{- end }}
{{- end }}
