{{/* The `global` values that parent charts commonly set. The chart's own values win, and other keys are for other charts. */}}

{{- define "quorate.image" -}}
{{- $repository := .Values.image.repository }}
{{- /* As for Docker, the first part of a name is a registry if it has a dot or a port, or is localhost. */}}
{{- if and (.Values.global).imageRegistry (not (regexMatch "^([^/]*[.:][^/]*|localhost)/" $repository)) }}
{{- $repository = printf "%s/%s" (trimSuffix "/" .Values.global.imageRegistry) $repository }}
{{- end }}
{{- $repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{/* The names as a JSON list. Parent charts list either names, or objects with a name. */}}
{{- define "quorate.pullSecrets" -}}
{{- $names := .Values.image.pullSecrets | default list }}
{{- range (.Values.global).imagePullSecrets }}
{{- if kindIs "map" . }}{{ $names = append $names .name }}{{ else }}{{ $names = append $names . }}{{ end }}
{{- end }}
{{- uniq $names | toJson }}
{{- end }}

{{/* Takes the context and the claim that exists, if any. Kubernetes cannot change that one's class, so it stays. */}}
{{- define "quorate.globalStorageClass" -}}
{{- $global := (first .).Values.global | default dict }}
{{- with $class := $global.storageClass | default $global.defaultStorageClass }}
{{- empty (last $) | ternary $class (dig "spec" "storageClassName" "" (last $)) }}
{{- end }}
{{- end }}

{{- define "quorate.clusterDomain" -}}
{{ .Values.clusterDomain | default (.Values.global).clusterDomain | default "cluster.local" }}
{{- end }}
