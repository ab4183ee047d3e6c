{{- /* Refuses names with which two clusters would mix, or an upgrade would start an empty one. */ -}}
{{- $name := include "quorate.name" . }}
{{- $chart := dir .Template.BasePath }}
{{- /* .Release is the only object that the charts of a release share, so each notes its names there. */}}
{{- range list (print "the name " $name) (print "the label " (include "quorate.appName" .)) }}
{{- with $other := get $.Release . }}
{{- fail (printf "%s and %s would have the same names or labels; give each its own nameOverride, but leave it unset for a cluster that is installed" $other $chart) }}
{{- end }}
{{- $_ := set $.Release . $chart }}
{{- end }}
{{- if .Release.IsUpgrade }}
{{- $defaultName := include "quorate.nameInRelease" (list . "quorate") }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $annotations := .metadata.annotations | default dict }}
{{- if and (eq (get $annotations "meta.helm.sh/release-name") $.Release.Name) (ne .metadata.name $name) }}
{{- if eq (get $annotations "quorate/chart") $chart }}
{{- fail (printf "this upgrade would replace the cluster %s with an empty one, %s; keep nameOverride and fullnameOverride as they were" .metadata.name $name) }}
{{- else if and (eq .metadata.name $defaultName) (not (hasKey $annotations "quorate/chart")) }}
{{- fail (printf "this upgrade could replace the cluster %s with an empty one, %s; upgrade it to this chart before you add another name" .metadata.name $name) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
