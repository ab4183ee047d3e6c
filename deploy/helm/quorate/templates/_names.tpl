{{/* Not .Chart.Name, which is the alias: that would rename installed releases, and so leave their volumes behind. */}}
{{- define "quorate.appName" -}}
{{ .Values.nameOverride | default "quorate" }}
{{- end }}

{{/* Takes the context and the application's name. */}}
{{- define "quorate.nameInRelease" -}}
{{- $release := (first .).Release.Name -}}
{{ contains (last .) $release | ternary $release (printf "%s-%s" $release (last .)) }}
{{- end }}

{{/* The name of the StatefulSet, and the start of every other name. */}}
{{- define "quorate.name" -}}
{{- $name := .Values.fullnameOverride | default (include "quorate.nameInRelease" (list . (include "quorate.appName" .))) -}}
{{- /* A CronJob's name has at most 52 characters. */}}
{{- if gt (len $name) (contains "quorate" $name | ternary 45 37) }}{{ fail (printf "%s is too long for the names of the Jobs; set a shorter fullnameOverride" $name) }}{{ end -}}
{{- $name -}}
{{- end }}

{{/* Selects the replicas. */}}
{{- define "quorate.selector" -}}
{{ include "quorate.labelsOf" (list . "") }}
{{- end }}

{{/* The labels of all other pods, which the Services and the disruption budget must not select. */}}
{{- define "quorate.toolLabels" -}}
{{ include "quorate.labelsOf" (list . "-tools") }}
{{- end }}

{{- define "quorate.labelsOf" -}}
app.kubernetes.io/name: {{ print (include "quorate.appName" (first .)) (last .) | toYaml }}
{{- if not (first .).Values.kustomizeBase }}
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
{{- end }}
{{- end }}

{{/* Takes the context and the suffix of the name. */}}
{{- define "quorate.metadata" -}}
name: {{ include "quorate.name" (first .) }}{{ last . }}
labels:
  {{- include "quorate.selector" (first .) | nindent 2 }}
{{- end }}

{{/* Empty without TLS. */}}
{{- define "quorate.tlsSecret" -}}
{{- if .Values.tls.secretName -}}
{{ .Values.tls.secretName }}
{{- else if .Values.tls.certManager.issuerRef -}}
{{ include "quorate.name" . }}-tls
{{- end }}
{{- end }}

{{- define "quorate.backupClaim" -}}
{{ .Values.backup.existingClaim | default (printf "%s-backup" (include "quorate.name" .)) }}
{{- end }}

{{/*
The key with which a restore or a recovery marks the volumes; empty without one. Another key would run it again, so
it must stay the same in later charts, and whether Helm holds the id as an integer, a float or a string.
*/}}
{{- define "quorate.rebuildKey" -}}
{{- if .Values.restore.id -}}
restore-{{ list (toJson .Values.restore.id | trimAll "\"") .Values.restore.file | toJson | sha256sum | trunc 12 }}
{{- else if .Values.recover.id -}}
recover-{{ list (toJson .Values.recover.id | trimAll "\"") .Values.recover.from | toJson | sha256sum | trunc 12 }}
{{- end }}
{{- end }}

{{/* The key with the namespace, so that progress which was copied from another namespace does not count. */}}
{{- define "quorate.rebuildName" -}}
{{- with include "quorate.rebuildKey" . }}{{ . }}.{{ $.Release.Namespace }}{{ end }}
{{- end }}

{{- define "quorate.restoreClaim" -}}
{{ .Values.restore.existingClaim | default (include "quorate.backupClaim" .) }}
{{- end }}

{{- define "quorate.restorePath" -}}
/backup/{{ trimPrefix "/backup/" .Values.restore.file }}
{{- end }}

{{/* The settings as a JSON object of environment variables. `--set settings.lease.x=` nests, and overrides a flat key. */}}
{{- define "quorate.settings" -}}
{{- $flat := dict }}
{{- $nested := dict }}
{{- range $key, $value := .Values.settings }}
{{- if kindIs "map" $value }}
{{- range $inner, $value := $value }}{{ $_ := set $nested (print $key "_" $inner) $value }}{{ end }}
{{- else }}
{{- $_ := set $flat $key $value }}
{{- end }}
{{- end }}
{{- $variables := dict }}
{{- range list $flat $nested }}
{{- range $key, $value := . }}
{{- /* toString would write a large number with an exponent. */}}
{{- $_ := set $variables (print "QUORATE_" ($key | upper | replace "." "_")) (kindIs "string" $value | ternary $value (toJson $value)) }}
{{- end }}
{{- end }}
{{- $priorities := list }}
{{- range $ordinal, $priority := .Values.leaderPriorities }}
{{- $priorities = append $priorities (printf "%s-%d=%d" (include "quorate.name" $) $ordinal (int $priority)) }}
{{- end }}
{{- if $priorities }}
{{- if hasKey $variables "QUORATE_LEADER_PRIORITY" }}{{ fail "set either leaderPriorities or settings.leader_priority" }}{{ end }}
{{- $_ := set $variables "QUORATE_LEADER_PRIORITY" (join "," $priorities) }}
{{- end }}
{{- if hasKey $variables "QUORATE_OPERATOR_ADDRESS" }}{{ fail "settings.operator_address is set by the chart; use operatorPort" }}{{ end }}
{{- range $setting, $value := dict "open_peer_port" "openPeerPort" "open_client_port" "openClientPort" }}
{{- if hasKey $variables (print "QUORATE_" (upper $setting)) }}{{ fail (printf "settings.%s is set by the chart; use %s" $setting $value) }}{{ end }}
{{- end }}
{{- if .Values.operatorPort }}{{ $_ := set $variables "QUORATE_OPERATOR_ADDRESS" ":2381" }}{{ end }}
{{- toJson $variables }}
{{- end }}
