{{- $name := include "quorate.name" . }}
{{- $rebuild := include "quorate.rebuildName" . }}
{{- $pod := dict "root" . "kubernetes" true "resources" .Values.reconciler.resources }}
{{- if not .Values.kustomizeBase }}{{ $_ := set $pod "env" (dict "QUORATE_REPLICA_SETTINGS" (include "quorate.settings" .)) }}{{ end }}
{{- $reconcile := list "kubernetes" "reconcile" (print "--statefulset=" $name) }}
{{- if .Values.auth.rootSecretName }}{{ $reconcile = append $reconcile "--enable-auth" }}{{ end }}
{{- /* The flags and the pod with which the reconciler may start the restore or the recovery. */}}
{{- $start := list }}
{{- $startPod := $pod }}
{{- if $rebuild }}{{ $start = list (print "--rebuild=" $rebuild) }}{{ end }}
{{- if .Values.restore.id }}
{{- $start = append $start (print "--restore=" (include "quorate.restorePath" .)) }}
{{- /* Verifying the file loads the whole state, so it needs a replica's memory. */}}
{{- $startPod = merge (dict "claim" (include "quorate.restoreClaim" .) "readOnly" true "resources" .Values.resources) (omit $pod "resources") }}
{{- end }}
{{- if .Values.reconciler.continuous -}}
# Makes the members match the StatefulSet's size, and replaces its outdated pods.
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "quorate.metadata" (list . "-reconciler") | nindent 2 }}
spec:
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      {{- include "quorate.toolLabels" . | nindent 6 }}
      app.kubernetes.io/component: reconciler
  template:
    metadata:
      labels:
        {{- include "quorate.toolLabels" . | nindent 8 }}
        app.kubernetes.io/component: reconciler
    spec:
      {{- include "quorate.commandPod" (merge (dict "args" (concat $reconcile $start (list "--watch"))) $startPod) | nindent 6 }}
{{- else }}
{{- $preflight := list "kubernetes" "preflight" (print "--statefulset=" $name) (print "--replicas=" .Values.replicas) }}
{{- $recovery := empty .Values.recover.id | ternary list (list (print "--recovery=" $rebuild)) }}
{{- $before := merge (dict "hook" "pre-upgrade" "args" (concat $preflight $start $recovery) "optionalSecrets" true) $startPod }}
{{- $_ := set $before "withoutSecret" (lookup "v1" "Secret" .Release.Namespace (include "quorate.secretName" .) | empty | and (include "quorate.seesCluster" .)) }}
{{- $after := merge (dict "hook" "post-install,post-upgrade" "args" (concat $reconcile $start)) $startPod }}
{{- $rollback := empty $rebuild | ternary list (list "--rollback") }}
{{- $beforeRollback := merge (dict "hook" "pre-rollback" "args" (concat $preflight $rollback) "optionalSecrets" true) $pod }}
{{- $afterRollback := merge (dict "hook" "post-rollback" "args" (concat $reconcile $rollback)) $pod }}
{{- $hooks := list $after $beforeRollback $afterRollback }}
{{- /* An upgrade that adds this chart to a release has nothing to check, and no service account to do it with. */}}
{{- if or (lookup "v1" "ServiceAccount" .Release.Namespace (print $name "-reconciler")) (not (include "quorate.seesCluster" .)) }}
{{- $hooks = prepend $hooks $before }}
{{- end }}
{{- range $hooks }}
---
# All hooks have one name, so that each replaces a Job that still works towards earlier values.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quorate.metadata" (list $ "-reconcile") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ .hook }}
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-output-log-policy: hook-failed
spec:
  ttlSecondsAfterFinished: 86400
  # The command retries by itself whatever is worth retrying.
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes: {operator: In, values: [1, 2]}
  template:
    metadata:
      labels:
        {{- include "quorate.toolLabels" $ | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- include "quorate.commandPod" . | nindent 6 }}
{{- end }}
{{- end }}
