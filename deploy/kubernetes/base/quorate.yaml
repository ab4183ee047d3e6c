# Generated from the Helm chart by deploy/helm/generate; do not edit.
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: quorate
  labels:
    app.kubernetes.io/name: quorate
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: quorate
  policyTypes:
    - Ingress
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: quorate
      ports:
        - port: peers
        - port: liveness
    - ports:
        - port: clients
        - port: http
---
# One eviction at a time, and none while another replica is unready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
  labels:
    app.kubernetes.io/name: quorate
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: quorate-reconciler
  labels:
    app.kubernetes.io/name: quorate
---
# Without rights or a token: a replica never calls the API server.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: quorate
  labels:
    app.kubernetes.io/name: quorate
automountServiceAccountToken: false
---
# The reconciler fills this with the viewer's username and password, and with ca.crt.
apiVersion: v1
kind: Secret
metadata:
  name: quorate-viewer
  labels:
    app.kubernetes.io/name: quorate
---
# The reconciler records here which pods a restore or a recovery has reached, and which members it is removing.
apiVersion: v1
kind: ConfigMap
metadata:
  name: quorate-rebuilds
  labels:
    app.kubernetes.io/name: quorate
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: quorate-reconciler
  labels:
    app.kubernetes.io/name: quorate
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [quorate]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [quorate-0, quorate-1, quorate-2, quorate-3, quorate-4]
    verbs: [get, delete]
  - apiGroups: [""]
    resources: [pods/eviction]
    resourceNames: [quorate-0, quorate-1, quorate-2, quorate-3, quorate-4]
    verbs: [create]
  # It annotates the claims, so that Argo CD keeps them.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames: [data-quorate-0, data-quorate-1, data-quorate-2, data-quorate-3, data-quorate-4]
    verbs: [get, patch]
  # The claims of members that it has removed.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames: [data-quorate-3, data-quorate-4]
    verbs: [delete]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [quorate-rebuilds]
    verbs: [get, patch]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [quorate-viewer]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: quorate-reconciler
  labels:
    app.kubernetes.io/name: quorate
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: quorate-reconciler
subjects:
  - kind: ServiceAccount
    name: quorate-reconciler
---
# The pods' DNS names. Replicas dial each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: quorate-peers
  labels:
    app.kubernetes.io/name: quorate
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quorate
  ports:
    - {name: clients, port: 2379, targetPort: clients}
    - {name: peers, port: 2380, targetPort: peers}
    - {name: liveness, port: 2382, targetPort: liveness}
    - {name: http, port: 9091, targetPort: http}
---
# One address for all ready replicas.
apiVersion: v1
kind: Service
metadata:
  name: quorate
  labels:
    app.kubernetes.io/name: quorate
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: quorate
  ports:
    - {name: clients, port: 2379, targetPort: clients}
---
# One replica's address, which outlasts its pod. After a drain, DNS caches can still have the old address of every pod.
apiVersion: v1
kind: Service
metadata:
  name: quorate-0
  labels:
    app.kubernetes.io/name: quorate
spec:
  type: ClusterIP
  # A client whose connections are refused backs off, and so returns late.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quorate
    statefulset.kubernetes.io/pod-name: quorate-0
  ports:
    - {name: clients, port: 2379, targetPort: clients}
---
# One replica's address, which outlasts its pod. After a drain, DNS caches can still have the old address of every pod.
apiVersion: v1
kind: Service
metadata:
  name: quorate-1
  labels:
    app.kubernetes.io/name: quorate
spec:
  type: ClusterIP
  # A client whose connections are refused backs off, and so returns late.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quorate
    statefulset.kubernetes.io/pod-name: quorate-1
  ports:
    - {name: clients, port: 2379, targetPort: clients}
---
# One replica's address, which outlasts its pod. After a drain, DNS caches can still have the old address of every pod.
apiVersion: v1
kind: Service
metadata:
  name: quorate-2
  labels:
    app.kubernetes.io/name: quorate
spec:
  type: ClusterIP
  # A client whose connections are refused backs off, and so returns late.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quorate
    statefulset.kubernetes.io/pod-name: quorate-2
  ports:
    - {name: clients, port: 2379, targetPort: clients}
---
# Makes the members match the StatefulSet's size, and replaces its outdated pods.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: quorate-reconciler
  labels:
    app.kubernetes.io/name: quorate
spec:
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate-tools
      app.kubernetes.io/component: reconciler
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate-tools
        app.kubernetes.io/component: reconciler
    spec:
      serviceAccountName: quorate-reconciler
      automountServiceAccountToken: true
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: quorate
          image: "quorate:0.11.0"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            privileged: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          args:
            - kubernetes
            - reconcile
            - --statefulset=quorate
            - --watch
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: QUORATE_PEERS_DNS
              value: quorate-peers.$(NAMESPACE).svc
            - name: QUORATE_SEEDS
              value: quorate-0.$(QUORATE_PEERS_DNS),quorate-1.$(QUORATE_PEERS_DNS),quorate-2.$(QUORATE_PEERS_DNS),quorate-3.$(QUORATE_PEERS_DNS),quorate-4.$(QUORATE_PEERS_DNS)
            - name: QUORATE_SECRET_FILE
              value: /etc/quorate/cluster-secret/secret
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 100m
              memory: 32Mi
          volumeMounts:
            - {name: cluster-secret, mountPath: /etc/quorate/cluster-secret, readOnly: true}
      volumes:
        - name: cluster-secret
          secret:
            secretName: "quorate-secret"
            optional: false
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  labels:
    app.kubernetes.io/name: quorate
spec:
  serviceName: quorate-peers
  replicas: 3
  # No pod becomes ready alone, so none may wait for the one before it.
  podManagementPolicy: Parallel
  # The reconciler replaces outdated pods. A rolling update would delete one while another is down.
  updateStrategy:
    type: OnDelete
  minReadySeconds: 30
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
        prometheus.io/path: /metrics
        prometheus.io/port: "9091"
        prometheus.io/scrape: "true"
        quorate/derived-tls: "true"
    spec:
      serviceAccountName: quorate
      automountServiceAccountToken: false
      # Kubernetes counts the preStop hook as part of this period.
      terminationGracePeriodSeconds: 75
      enableServiceLinks: false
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
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: quorate
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: quorate
      containers:
        - name: quorate
          image: "quorate:0.11.0"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            privileged: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          args:
            - serve
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: QUORATE_PEERS_DNS
              value: quorate-peers.$(NAMESPACE).svc
            - name: QUORATE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: QUORATE_DATA_DIR
              value: /var/lib/quorate/data
            # How many pods form the cluster. Later ones join it.
            - name: QUORATE_GROUP_SIZE
              value: "3"
            # Commands that are run in the pod log in with it too.
            - name: QUORATE_SECRET_FILE
              value: /etc/quorate/cluster-secret/secret
            - name: QUORATE_LOG_FORMAT
              value: "json"
            - name: QUORATE_PROFILE
              value: "zone"
          ports:
            - {name: clients, containerPort: 2379}
            - {name: peers, containerPort: 2380}
            - {name: liveness, containerPort: 2382}
            - {name: http, containerPort: 9091}
          # The replica keeps serving while Services, DNS and clients catch up. Kubernetes 1.29 has no `sleep` action by default.
          lifecycle:
            preStop:
              exec:
                command: [sleep, "15"]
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
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 1Gi
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            - {name: cluster-secret, mountPath: /etc/quorate/cluster-secret, readOnly: true}
      volumes:
        - name: cluster-secret
          secret:
            secretName: "quorate-secret"
  volumeClaimTemplates:
    - metadata:
        name: data
        labels:
          app.kubernetes.io/name: quorate
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 20Gi
