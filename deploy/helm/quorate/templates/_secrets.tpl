{{- define "quorate.secretName" -}}
{{ .Values.secret.existingName | default (print (include "quorate.name" .) "-secret") }}
{{- end }}

{{/* Empty under `helm template` and Argo CD, where `lookup` returns nothing, not even an empty list. */}}
{{- define "quorate.seesCluster" -}}
{{- if lookup "v1" "ServiceAccount" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{/*
The cluster's secrets after this change, as a JSON list; empty if Helm cannot read them. A new secret is drawn only when
Helm can see that none exists, and only once for all templates.
*/}}
{{- define "quorate.secrets" -}}
{{- if not (hasKey . "quorateSecrets") }}
{{- $live := lookup "v1" "Secret" .Release.Namespace (include "quorate.secretName" .) }}
{{- $secrets := regexFindAll "\\S+" (dig "data" "secret" "" $live | b64dec) -1 }}
{{- if and (include "quorate.seesCluster" .) (not .Values.secret.existingName) }}
{{- $inUse := first $secrets | default (randAlphaNum 48) }}
{{- $other := rest $secrets | default list | first | default (randAlphaNum 48) }}
{{- /* Repeating a step changes nothing. Going from one step of a rotation to the other swaps the two. */}}
{{- $wasSwitched := eq (dig "metadata" "annotations" "quorate/rotation" "" $live) "switch" }}
{{- $rotation := .Values.secret.rotation }}
{{- if not $rotation }}
{{- $secrets = list $inUse }}
{{- else if eq $wasSwitched (eq $rotation "switch") }}
{{- $secrets = list $inUse $other }}
{{- else }}
{{- $secrets = list $other $inUse }}
{{- end }}
{{- end }}
{{- $_ := set . "quorateSecrets" ($secrets | default list) }}
{{- end }}
{{- toJson .quorateSecrets }}
{{- end }}

{{/* Identifies those secrets in the pods' annotation, so that a change restarts the pods. */}}
{{- define "quorate.fingerprints" -}}
{{- range $index, $secret := include "quorate.secrets" . | fromJsonArray }}
{{- if $index }},{{ end }}{{ print "fingerprint:" $secret | sha256sum | trunc 12 }}
{{- end }}
{{- end }}
