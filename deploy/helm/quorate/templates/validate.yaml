{{- /* Rules that span several values. values.schema.json has the rest. */ -}}
{{- $name := include "quorate.name" . }}
{{- if and .Values.restore.id .Values.recover.id }}
{{- fail "set only one of restore.id and recover.id; clear the other with --set restore.id=,restore.file= or --set recover.id=,recover.from=" }}
{{- end }}
{{- if and .Values.restore.id (not .Values.restore.file) }}
{{- fail "restore.id needs restore.file" }}
{{- end }}
{{- /*
Half a request is an error: Helm drops the id of a failed upgrade, and a corrected file alone would restore nothing. Only
the value that an earlier request has left behind may stay. The chart of 0.2.0 did not store it.
*/}}
{{- $live := dict }}
{{- $records := dict }}
{{- if .Release.IsUpgrade }}
{{- $live = (lookup "v1" "ConfigMap" .Release.Namespace $name).data | default dict }}
{{- $records = (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-rebuilds")).data | default dict }}
{{- end }}
{{- $hasFailed := get $records (get $live "rebuild") | contains `"failure":` }}
{{- range $kind, $field := dict "restore" "file" "recover" "from" }}
{{- $request := get $.Values $kind }}
{{- $key := print $kind "." $field }}
{{- $isUnchanged := and (eq (get $live $key) (get $request $field)) (not $hasFailed) }}
{{- $isFromEarlierChart := and (not (hasKey $live $key)) (keys $records | join " " | contains (print $kind "-")) }}
{{- if and (get $request $field) (not $request.id) (not $isUnchanged) (not $isFromEarlierChart) }}
{{- fail (printf "%s needs %s.id; set both, or clear both with --set %s.id=,%s=" $key $kind $kind $key) }}
{{- end }}
{{- end }}
{{- if and .Values.restore.id (not (or .Values.restore.existingClaim .Values.backup.existingClaim .Values.backup.enabled)) }}
{{- fail "a restore needs a claim with the file: set restore.existingClaim" }}
{{- end }}
{{- if and .Values.restore.id $live (not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (include "quorate.restoreClaim" .))) }}
{{- fail (printf "the claim %s, from which to restore, does not exist" (include "quorate.restoreClaim" .)) }}
{{- end }}
{{- if and .Values.recover.id (not (regexMatch (printf "^%s-[0-4]$" $name) .Values.recover.from)) }}
{{- fail (printf "recover.id needs recover.from, the name of a pod such as %s-1" $name) }}
{{- end }}
{{- if and .Values.recover.id (ge (splitList "-" .Values.recover.from | last | int) (int .Values.replicas)) }}
{{- fail "recover.from is beyond replicas; recover first, and clear recover.id when you scale down" }}
{{- end }}
{{- if and .Values.tls.secretName .Values.tls.certManager.issuerRef }}
{{- fail "set only one of tls.secretName and tls.certManager.issuerRef" }}
{{- end }}
{{- if and .Values.tls.clientSecretName (not (include "quorate.tlsSecret" .)) }}
{{- fail "tls.clientSecretName needs tls.secretName or tls.certManager.issuerRef" }}
{{- end }}
{{- $ownSettings := "^(name|replicas|peers_dns|group_size|join|data_dir|http|require_login|secret|secret_file|open_(peer|client)_port|tls_.*)$" }}
{{- $settings := include "quorate.settings" . | fromJson }}
{{- range $variable, $_ := $settings }}
{{- $key := trimPrefix "QUORATE_" $variable | lower }}
{{- if regexMatch $ownSettings $key }}
{{- fail (printf "settings.%s is set by the chart" $key) }}
{{- end }}
{{- end }}
{{- if and (regexMatch "(?i)^(true|yes|on|1)$" (get $settings "QUORATE_AUTH_CLIENT_CERT_USER")) (not .Values.tls.clientSecretName) }}
{{- fail "settings.auth.client_cert_user needs tls.clientSecretName" }}
{{- end }}
{{- range .Values.extraEnv }}
{{- $isOwnSetting := and (hasPrefix "QUORATE_" .name) (regexMatch $ownSettings (trimPrefix "QUORATE_" .name | lower)) }}
{{- if or $isOwnSetting (hasKey $settings .name) (has .name (list "NAMESPACE" "QUORATE_SEEDS" "QUORATE_OPERATOR_ADDRESS")) }}
{{- fail (printf "extraEnv: %s is set by the chart" .name) }}
{{- end }}
{{- end }}
{{- $volumes := list }}
{{- range .Values.extraVolumes }}
{{- if has .name (concat $volumes (list "data" "cluster-secret" "tls" "client-tls" "backup")) }}
{{- fail (printf "extraVolumes: the name %s is taken" .name) }}
{{- end }}
{{- $volumes = append $volumes .name }}
{{- end }}
{{- range .Values.extraVolumeMounts }}
{{- if not (has .name $volumes) }}
{{- fail (printf "extraVolumeMounts: %s is not in extraVolumes" .name) }}
{{- end }}
{{- if regexMatch "^(/var/lib/quorate|/etc/quorate/(cluster-secret|tls|client-tls))(/|$)" (clean .mountPath) }}
{{- fail (printf "extraVolumeMounts: %s would hide the replica's own files" .mountPath) }}
{{- end }}
{{- end }}
{{- /* A second name for one of the replica's ports would open it to everyone. */}}
{{- $taken := list "name clients" "name peers" "name liveness" "name http" "port 2379" "port 2380" "port 2382" "port 9091" }}
{{- if .Values.operatorPort }}{{ $taken = concat $taken (list "name operators" "port 2381") }}{{ end }}
{{- range .Values.extraPorts }}
{{- range list (print "name " .name) (print "port " (int .port)) (print "servicePort " (.servicePort | default .port | int)) }}
{{- if has . $taken }}
{{- fail (printf "extraPorts: the %s is taken" .) }}
{{- end }}
{{- $taken = append $taken . }}
{{- end }}
{{- end }}
{{- if and .Values.networkPolicy.privateClientPort (not .Values.networkPolicy.enabled) }}
{{- fail "networkPolicy.privateClientPort needs networkPolicy.enabled" }}
{{- end }}
{{- if and .Values.operatorPort (not .Values.networkPolicy.enabled) }}
{{- fail "operatorPort needs networkPolicy.enabled, or every pod could reach that port" }}
{{- end }}
{{- range list "args" "fixedUser" "stopDelaySeconds" }}
{{- if not (hasKey $.Values .) }}{{ fail (printf "%s has no value; upgrade with --reset-then-reuse-values" .) }}{{ end }}
{{- end }}
