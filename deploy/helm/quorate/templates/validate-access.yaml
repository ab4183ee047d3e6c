{{- /* Refuses a change that would split the replicas, before anything is applied. */ -}}
{{- $name := include "quorate.name" . }}
{{- $existing := .Values.secret.existingName }}
{{- $secrets := include "quorate.liveSecrets" . | fromJsonArray }}
{{- $hasTls := include "quorate.tlsSecret" . | empty | not }}
{{- $fullStop := printf "kubectl -n %s delete statefulset %s --cascade=foreground" .Release.Namespace $name }}
{{- if and $existing .Values.secret.rotation }}
{{- fail "secret.rotation is for the chart's own Secret; with secret.existingName, change the list in your Secret, and upgrade" }}
{{- end }}
{{- if and .Values.reconciler.continuous (not $existing) (not (include "quorate.seesCluster" .)) }}
{{- fail (printf "a render without a cluster cannot keep a secret. Create the Secrets once, with `deploy/kubernetes/secrets %s | kubectl -n %s create -f -`, and add --set secret.existingName=%s-secret" $name .Release.Namespace $name) }}
{{- end }}
{{- range $ordinal := until 5 }}
{{- with $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name $ordinal) }}
{{- $variables := dict }}
{{- range (first $pod.spec.containers).env }}{{ $_ := set $variables .name (.value | default "") }}{{ end }}
{{- $usesSecret := not (hasKey $variables "QUORATE_OPEN_PEER_PORT") }}
{{- $staysWithoutTls := not (or $hasTls (hasKey $variables "QUORATE_TLS_CA")) }}
{{- if and $staysWithoutTls (eq $usesSecret ($.Values.openPeerPort | default false)) }}
{{- fail (printf "a rolling update cannot change openPeerPort, because %s would not reach the new pods. Keep the value, or stop all pods with `%s`, which keeps their volumes, and repeat this upgrade" $pod.metadata.name $fullStop) }}
{{- end }}
{{- if and $existing (not $secrets) }}
{{- fail (printf "secret.existingName: the Secret %s does not exist, or lacks the key `secret`" $existing) }}
{{- end }}
{{- if and (hasKey $variables "QUORATE_SECRET_FILE") (not $secrets) }}
{{- fail (printf "the Secret %s is missing, and %s would not accept a new secret. Create it again, with the key `secret`. If the secret is lost, stop all pods with `%s`, repeat this upgrade, and give the clients their new logins" (include "quorate.secretName" $) $pod.metadata.name $fullStop) }}
{{- end }}
{{- end }}
{{- end }}
