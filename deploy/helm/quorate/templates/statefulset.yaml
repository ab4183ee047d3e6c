{{- $name := include "quorate.name" . }}
{{- $tls := include "quorate.tlsSecret" . }}
{{- $rebuild := include "quorate.rebuildKey" . }}
{{- $stopDelay := int .Values.stopDelaySeconds }}
{{- $args := .Values.args }}
{{- if $tls }}{{ $args = concat $args (list "--tls-cert=/etc/quorate/tls/tls.crt" "--tls-key=/etc/quorate/tls/tls.key") }}{{ end }}
{{- $annotations := dict "prometheus.io/scrape" "true" "prometheus.io/port" "9091" "prometheus.io/path" "/metrics" "quorate/derived-tls" "true" }}
{{- $annotations = mergeOverwrite $annotations .Values.podAnnotations }}
{{- if $rebuild }}{{ $_ := set $annotations "quorate/rebuild-name" (include "quorate.rebuildName" .) }}{{ end }}
{{- if .Values.recover.id }}{{ $_ := set $annotations "quorate/survivor" .Values.recover.from }}{{ end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
  {{- if not .Values.kustomizeBase }}
  annotations:
    # Lets an upgrade tell a renamed cluster from an added one.
    quorate/chart: {{ dir .Template.BasePath | quote }}
  {{- end }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ .Values.replicas }}
  # No pod becomes ready alone, so none may wait for the one before it.
  podManagementPolicy: Parallel
  # The reconciler replaces outdated pods. A rolling update would delete one while another is down.
  updateStrategy:
    type: OnDelete
  minReadySeconds: {{ .Values.minReadySeconds }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "quorate.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "quorate.selector" . | nindent 8 }}
        {{- if .Values.operatorPort }}
        quorate/operator-port: "true"
        {{- end }}
      annotations:
        {{- toYaml $annotations | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: false
      # Kubernetes counts the preStop hook as part of this period.
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds | default 30 | add $stopDelay }}
      {{- include "quorate.pod" . | nindent 6 }}
      {{- if .Values.placement.separateNodes }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "quorate.selector" . | nindent 18 }}
      {{- end }}
      {{- if .Values.placement.spreadOverZones }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              {{- include "quorate.selector" . | nindent 14 }}
      {{- end }}
      {{- if $rebuild }}
      initContainers:
        - name: prepare
          {{- include "quorate.container" . | nindent 10 }}
          args:
            - kubernetes
            - prepare
            - --key={{ $rebuild }}
            - --progress=$(PROGRESS)
            {{- if .Values.restore.id }}
            - {{ print "--restore=" (include "quorate.restorePath" .) | quote }}
            {{- if not (kindIs "invalid" .Values.restore.bumpRevision) }}
            - --bump-revision={{ int64 .Values.restore.bumpRevision }}
            {{- end }}
            {{- else }}
            - --survivor={{ .Values.recover.from }}
            {{- end }}
          env:
            {{- include "quorate.replicaEnv" . | nindent 12 }}
            # The pod cannot start until the reconciler has written this.
            - name: PROGRESS
              valueFrom:
                configMapKeyRef:
                  name: {{ $name }}-rebuilds
                  key: {{ include "quorate.rebuildName" . }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            {{- if .Values.restore.id }}
            - {name: backup, mountPath: /backup, readOnly: true}
            {{- end }}
      {{- end }}
      containers:
        - name: quorate
          {{- include "quorate.container" . | nindent 10 }}
          {{- with .Values.command }}
          command:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          args:
            {{- toYaml $args | nindent 12 }}
          env:
            {{- include "quorate.replicaEnv" . | nindent 12 }}
            # How many pods form the cluster. Later ones join it.
            - name: QUORATE_GROUP_SIZE
              {{- if .Values.kustomizeBase }}
              value: "3"
              {{- else }}
              valueFrom:
                configMapKeyRef: {name: {{ $name }}, key: group-size}
              {{- end }}
            # Commands that are run in the pod log in with it too.
            - name: QUORATE_SECRET_FILE
              value: /etc/quorate/cluster-secret/secret
            {{- if .Values.openPeerPort }}
            - name: QUORATE_OPEN_PEER_PORT
              value: "true"
            {{- end }}
            {{- if .Values.openClientPort }}
            - name: QUORATE_OPEN_CLIENT_PORT
              value: "true"
            {{- end }}
            {{- if .Values.recover.id }}
            # The emptied pods must join the survivor, even if they cannot reach it yet.
            - name: QUORATE_JOIN
              value: "true"
            {{- end }}
            {{- if $tls }}
            - name: QUORATE_TLS_CA
              value: /etc/quorate/tls/ca.crt
            # For commands that are run in the pod: the certificate does not name 127.0.0.1.
            - name: QUORATE_SEEDS
              value: $(QUORATE_NAME).$(QUORATE_PEERS_DNS){{ if .Values.operatorPort }}:2381{{ end }}
            {{- else if .Values.operatorPort }}
            # For commands that are run in the pod.
            - name: QUORATE_SEEDS
              value: 127.0.0.1:2381
            {{- end }}
            {{- if .Values.tls.clientSecretName }}
            - name: QUORATE_TLS_CLIENT_CA
              value: /etc/quorate/client-tls/ca.crt
            # For those commands too. The replica's flags override these.
            - name: QUORATE_TLS_CERT
              value: /etc/quorate/client-tls/tls.crt
            - name: QUORATE_TLS_KEY
              value: /etc/quorate/client-tls/tls.key
            {{- end }}
            {{- if or .Values.auth.rootSecretName (not .Values.auth.requireLogin) }}
            - name: QUORATE_REQUIRE_LOGIN
              value: {{ .Values.auth.requireLogin | default false | quote }}
            {{- end }}
            {{- range $variable, $value := include "quorate.settings" . | fromJson }}
            - name: {{ $variable }}
              value: {{ $value | quote }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.envFrom }}
          envFrom:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: clients, containerPort: 2379}
            - {name: peers, containerPort: 2380}
            - {name: liveness, containerPort: 2382}
            - {name: http, containerPort: 9091}
            {{- if .Values.operatorPort }}
            - {name: operators, containerPort: 2381}
            {{- end }}
            {{- range .Values.extraPorts }}
            - {name: {{ .name | quote }}, containerPort: {{ .port }}}
            {{- end }}
          {{- if $stopDelay }}
          # The replica keeps serving while Services, DNS and clients catch up. Kubernetes 1.29 has no `sleep` action by default.
          lifecycle:
            preStop:
              exec:
                command: [sleep, {{ $stopDelay | quote }}]
          {{- end }}
          # Five minutes to load the snapshot and replay the log.
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          # A replica with a fault exits by itself; this is for one that hangs.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # A voter that has caught up and can reach a working leader.
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            - {name: cluster-secret, mountPath: /etc/quorate/cluster-secret, readOnly: true}
            {{- if $tls }}
            - {name: tls, mountPath: /etc/quorate/tls, readOnly: true}
            {{- end }}
            {{- if .Values.tls.clientSecretName }}
            - {name: client-tls, mountPath: /etc/quorate/client-tls, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: cluster-secret
          secret:
            secretName: {{ include "quorate.secretName" . | quote }}
        {{- if $tls }}
        - name: tls
          secret:
            secretName: {{ $tls | quote }}
        {{- end }}
        {{- with .Values.tls.clientSecretName }}
        - name: client-tls
          secret:
            secretName: {{ . | quote }}
        {{- end }}
        {{- if .Values.restore.id }}
        - name: backup
          persistentVolumeClaim:
            claimName: {{ include "quorate.restoreClaim" . | quote }}
            readOnly: true
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels:
          {{- include "quorate.selector" . | nindent 10 }}
      spec:
        accessModes:
          - ReadWriteOnce
        {{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "volumeClaimTemplates" (list dict) | first }}
        {{- with .Values.storage.className | default (include "quorate.globalStorageClass" (list . $live)) }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
