{{- define "quorate.secretName" -}}
{{ .Values.secret.existingName | default (print (include "quorate.name" .) "-secret") }}
{{- end }}

{{/* Empty under `helm template` and Argo CD, where `lookup` returns nothing, not even an empty list. */}}
{{- define "quorate.seesCluster" -}}
{{- if lookup "v1" "ServiceAccount" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{/* The cluster's secrets before this change, as a JSON list; empty if Helm cannot read them. */}}
{{- define "quorate.liveSecrets" -}}
{{- $live := lookup "v1" "Secret" .Release.Namespace (include "quorate.secretName" .) }}
{{- regexFindAll "\\S+" (dig "data" "secret" "" $live | b64dec) -1 | default list | toJson }}
{{- end }}

{{/* The weight puts a Secret after the preflight Job, so that a refused upgrade changes nothing. */}}
{{- define "quorate.secretHook" -}}
helm.sh/hook: pre-install,pre-upgrade
helm.sh/hook-weight: "1"
helm.sh/hook-delete-policy: before-hook-creation
helm.sh/resource-policy: keep
{{- end }}
