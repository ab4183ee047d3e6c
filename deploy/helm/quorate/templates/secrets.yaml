{{- /*
Both Secrets are hooks, and so in no release's manifest. A rollback thus never brings back a revoked secret, and they
stay after an uninstall, as the volumes do. Helm deletes and creates a hook, so each is rendered only when it changes.
*/ -}}
{{- if and (include "quorate.seesCluster" .) (not .Values.secret.existingName) }}
{{- $live := lookup "v1" "Secret" .Release.Namespace (include "quorate.secretName" .) }}
{{- $before := include "quorate.liveSecrets" . | fromJsonArray }}
{{- $inUse := first $before | default (randAlphaNum 48) }}
{{- $other := rest $before | default list | first | default (randAlphaNum 48) }}
{{- $rotation := .Values.secret.rotation }}
{{- /* Repeating a step changes nothing. Going from one step of a rotation to the other swaps the two. */}}
{{- $wasSwitched := eq (dig "metadata" "annotations" "quorate/rotation" "" $live) "switch" }}
{{- $secrets := list $inUse }}
{{- if $rotation }}
{{- $secrets = eq $wasSwitched (eq $rotation "switch") | ternary (list $inUse $other) (list $other $inUse) }}
{{- end }}
{{- if and (eq $rotation "switch") (eq (len $before) 1) }}
{{- fail "secret.rotation=switch needs a second secret that every replica accepts. Finish each step of a rotation before the next (secret.rotation: add, switch, and then empty)" }}
{{- end }}
{{- $password := print "quorate-worker:" (first $secrets) | sha256sum | b64enc }}
{{- $worker := lookup "v1" "Secret" .Release.Namespace (print (include "quorate.name" .) "-worker") }}
{{- if not (deepEqual $secrets $before) }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "quorate.metadata" (list . "-secret") | nindent 2 }}
  annotations:
    {{- include "quorate.secretHook" . | nindent 4 }}
    quorate/rotation: {{ $rotation | quote }}
data:
  secret: {{ print (join "\n" $secrets) "\n" | b64enc | quote }}
{{- end }}
{{- if ne $password (dig "data" "password" "" $worker) }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "quorate.metadata" (list . "-worker") | nindent 2 }}
  annotations:
    {{- include "quorate.secretHook" . | nindent 4 }}
data:
  username: {{ b64enc "quorate-worker" | quote }}
  password: {{ $password | quote }}
{{- end }}
{{- end }}
