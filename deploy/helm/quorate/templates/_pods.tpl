{{/* What the specs of all pods share. */}}
{{- define "quorate.pod" -}}
{{- /* The Services' variables would begin with QUORATE_, as the settings do. */ -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- if .Values.fixedUser }}
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  {{- end }}
  seccompProfile:
    type: RuntimeDefault
{{- with include "quorate.pullSecrets" . | fromJsonArray }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- with .Values.placement.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.placement.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.placement.priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
{{- end }}

{{/* What all containers share. */}}
{{- define "quorate.container" -}}
image: {{ include "quorate.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  privileged: false
  readOnlyRootFilesystem: true
  capabilities:
    drop:
      - ALL
{{- end }}

{{- define "quorate.namespaceEnv" -}}
- name: NAMESPACE
  valueFrom:
    fieldRef:
      fieldPath: metadata.namespace
- name: QUORATE_PEERS_DNS
  value: {{ include "quorate.name" . }}-peers.$(NAMESPACE).svc
{{- end }}

{{/* Who a replica is, and where its data is. */}}
{{- define "quorate.replicaEnv" -}}
{{ include "quorate.namespaceEnv" . }}
- name: QUORATE_NAME
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
- name: QUORATE_DATA_DIR
  value: /var/lib/quorate/data
{{- end }}

{{/*
The spec of a pod that runs one command against the cluster. Takes `root` (the context), `args`, `resources`, and:
  kubernetes       it calls the Kubernetes API
  env              more variables
  claim            a claim to mount at /backup
  readOnly         it only reads that claim
  optionalSecrets  it starts although a Secret does not exist yet
  withoutSecret    the cluster's secret does not exist yet
*/}}
{{- define "quorate.commandPod" -}}
{{- $root := .root }}
{{- $name := include "quorate.name" $root }}
{{- $tls := include "quorate.tlsSecret" $root }}
{{- $clientTls := $root.Values.tls.clientSecretName }}
{{- /* Only the reconciler needs root's password, to create that user. Every command logs in with the cluster's secret. */}}
{{- $auth := .kubernetes | default false | ternary $root.Values.auth dict }}
{{- /* The reconciler finds the operators' port in each pod's spec, because only some pods have it during an update. */}}
{{- $port := and $root.Values.operatorPort (not .kubernetes) | empty | ternary "" ":2381" }}
{{- $optional := .optionalSecrets | default false -}}
serviceAccountName: {{ $name }}{{ if .kubernetes }}-reconciler{{ end }}
automountServiceAccountToken: {{ .kubernetes | default false }}
{{ include "quorate.pod" $root }}
containers:
  - name: quorate
    {{- include "quorate.container" $root | nindent 4 }}
    args:
      {{- toYaml .args | nindent 6 }}
    env:
      {{- include "quorate.namespaceEnv" $root | nindent 6 }}
      - name: QUORATE_SEEDS
        value: {{ range until 5 }}{{ if . }},{{ end }}{{ $name }}-{{ . }}.$(QUORATE_PEERS_DNS){{ $port }}{{ end }}
      {{- if not .withoutSecret }}
      - name: QUORATE_SECRET_FILE
        value: /etc/quorate/cluster-secret/secret
      {{- end }}
      {{- if $tls }}
      - name: QUORATE_TLS_CA
        value: /etc/quorate/tls/ca.crt
      {{- end }}
      {{- if $clientTls }}
      - name: QUORATE_TLS_CERT
        value: /etc/quorate/client-tls/tls.crt
      - name: QUORATE_TLS_KEY
        value: /etc/quorate/client-tls/tls.key
      {{- end }}
      {{- if $auth.rootSecretName }}
      - name: QUORATE_USER
        value: root
      - name: QUORATE_PASSWORD_FILE
        value: /etc/quorate/root/password
      {{- end }}
      {{- range $name, $value := .env }}
      - name: {{ $name }}
        value: {{ $value | quote }}
      {{- end }}
    resources:
      {{- toYaml .resources | nindent 6 }}
    volumeMounts:
      - {name: cluster-secret, mountPath: /etc/quorate/cluster-secret, readOnly: true}
      {{- if $tls }}
      - {name: tls, mountPath: /etc/quorate/tls, readOnly: true}
      {{- end }}
      {{- if $clientTls }}
      - {name: client-tls, mountPath: /etc/quorate/client-tls, readOnly: true}
      {{- end }}
      {{- if $auth.rootSecretName }}
      - {name: root, mountPath: /etc/quorate/root, readOnly: true}
      {{- end }}
      {{- if .claim }}
      - {name: backup, mountPath: /backup{{ if .readOnly }}, readOnly: true{{ end }}}
      {{- end }}
volumes:
  - name: cluster-secret
    secret:
      secretName: {{ include "quorate.secretName" $root | quote }}
      optional: {{ $optional }}
  {{- if $tls }}
  - name: tls
    secret:
      secretName: {{ $tls | quote }}
      optional: {{ $optional }}
      items: [{key: ca.crt, path: ca.crt}]
  {{- end }}
  {{- if $clientTls }}
  - name: client-tls
    secret:
      secretName: {{ $clientTls | quote }}
      optional: {{ $optional }}
  {{- end }}
  {{- if $auth.rootSecretName }}
  - name: root
    secret:
      secretName: {{ $auth.rootSecretName | quote }}
      optional: {{ $optional }}
      items: [{key: {{ $auth.rootSecretKey | quote }}, path: password}]
  {{- end }}
  {{- if .claim }}
  - name: backup
    persistentVolumeClaim:
      claimName: {{ .claim | quote }}
      {{- if .readOnly }}
      readOnly: true
      {{- end }}
  {{- end }}
{{- end }}
