{{- /* Refuses a change that would split the replicas, before anything is applied. */ -}}
{{- $name := include "quorate.name" . }}
{{- $existing := .Values.secret.existingName }}
{{- $fingerprints := include "quorate.fingerprints" . | splitList "," | compact }}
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
{{- if and $existing (not $fingerprints) }}
{{- fail (printf "secret.existingName: the Secret %s does not exist, or lacks the key `secret`" $existing) }}
{{- end }}
{{- $known := dig "metadata" "annotations" "quorate/secrets" "" $pod | splitList "," | compact }}
{{- if and $known (not (and (has (first $known) $fingerprints) (has (first $fingerprints) $known))) }}
{{- fail (printf "%s and the new pods would not accept each other's secret. Finish each step of a rotation before the next (secret.rotation: add, switch, and then empty), or put the Secret %s back as it was. If it is lost, stop all pods with `%s`, repeat this upgrade, and give the clients their new logins" $pod.metadata.name (include "quorate.secretName" $) $fullStop) }}
{{- end }}
{{- end }}
{{- end }}
