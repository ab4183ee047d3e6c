apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  labels:
    app.kubernetes.io/name: quorate
spec:
  serviceName: quorate-peers
  # Scaling takes one more step, because a new replica does not vote by itself and one that is switched off is not removed by
  # that: see "Scale" in docs/kubernetes.md.
  replicas: 3
  # All at once: the first start needs all of them, and after a power cut no replica may wait for the one before it. Rolling
  # updates still take one replica after the other.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  # The next replica is updated when this one has been ready for so long.
  minReadySeconds: 10
  # A claim is a replica's identity, not a cache: it stays, whatever happens to the set.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9091"
        prometheus.io/path: /metrics
    spec:
      serviceAccountName: quorate
      automountServiceAccountToken: false
      # The services' variables would begin with QUORATE_, as the settings do.
      enableServiceLinks: false
      # Longer than the longest orderly stop: hand-over 5 s, QUORATE_DRAIN_MS 5 s, closing the ports 5 s, stopping the replica
      # 10 s and more on a slow disk. A stop takes well under a second when nothing hangs.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          # Never two replicas on one node.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: quorate
      topologySpreadConstraints:
        # As even over the zones as can be, or not at all: with three zones the loss of one never takes the majority. Nodes
        # without the label topology.kubernetes.io/zone get no replica; the overlay one-zone is for them.
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: quorate
      containers:
        - name: quorate
          image: quorate
          imagePullPolicy: IfNotPresent
          args:
            - serve
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: QUORATE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # quorate-0 is at quorate-0.quorate-peers.NAMESPACE.svc, and so on.
            - name: QUORATE_PEERS_DNS
              value: quorate-peers.$(NAMESPACE).svc
            # The first three form the cluster. It stays as it is when the set is scaled: later pods join.
            - name: QUORATE_GROUP_SIZE
              value: "3"
            # A directory in the volume, not its root: some file systems keep lost+found there.
            - name: QUORATE_DATA_DIR
              value: /var/lib/quorate/data
            # lan when all nodes are in one zone, region when they are in several regions.
            - name: QUORATE_PROFILE
              value: zone
            - name: QUORATE_LOG_FORMAT
              value: json
          ports:
            - name: clients
              containerPort: 2379
            - name: peers
              containerPort: 2380
            - name: liveness
              containerPort: 2382
            - name: http
              containerPort: 9091
          # A start replays the log behind the newest snapshot: five minutes are ample, and no restart helps a replica that
          # waits for others to form a group (/livez does not ask for that).
          startupProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          # Looks at this process alone. A replica that has a fault ends by itself; this is for one that hangs.
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # A voter that has caught up and can reach a working leader.
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          # No CPU limit: a throttled leader looks like a dead one. The whole state is in memory, and twice while a replica catches
          # up from a snapshot. So etcd keys may take a third of the limit beyond 256 MiB, unless QUORATE_QUOTA_BACKEND_BYTES is set.
          resources:
            requests:
              cpu: 500m
              memory: 1Gi
            limits:
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            privileged: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          volumeMounts:
            - name: data
              mountPath: /var/lib/quorate
  volumeClaimTemplates:
    - metadata:
        name: data
        labels:
          app.kubernetes.io/name: quorate
      spec:
        # The cluster's default class when none is named. Take one whose fsync is quick: every write waits for it.
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 20Gi
