# See docs/operate/kubernetes.md.

# 3 or 5. Change it and upgrade to scale.
replicas: 3

# Set these only when you install. The first replaces `quorate` in the name RELEASE-quorate and in the label
# app.kubernetes.io/name; each further alias of this chart in a release needs its own. The second replaces the whole name.
nameOverride: ""
fullnameOverride: ""

# For the names in cert-manager's certificate. Empty for cluster.local.
clusterDomain: ""

# Of a parent chart's `global` values, this chart uses imageRegistry, imagePullSecrets, storageClass, defaultStorageClass
# and clusterDomain. Its own values win, and so does a registry in image.repository.

image:
  repository: quorate
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# A program of the image that embeds Quorate, such as [scheduler]. It must take the flags of `quorate serve`.
# All other containers run the image's entry point, which must stay `quorate`.
command: []
# That program's arguments. With TLS, the chart appends --tls-cert and --tls-key.
args: [serve]

# That program's own ports, such as [{name: api, port: 8080}]. The Service NAME-program leads to them, on the same
# numbers unless an entry has a servicePort.
extraPorts: []
programService:
  type: ClusterIP
  annotations: {}

# Variables and files for that program, in Kubernetes' own forms. Only the replicas' container gets them.
extraEnv: []
envFrom: []
extraVolumes: []
extraVolumeMounts: []

# Settings of the replicas, by their keys in docs/reference/configuration.md.
settings:
  # lan if all nodes are in one zone, region if they are in several regions.
  profile: zone
  log_format: json

# The leader priority of each pod, by its ordinal; later pods get 0. With [1, 1, 0], the third leads only if it must.
leaderPriorities: []

# Set no CPU limit: a throttled leader looks like a dead one. The default quota is a third of the memory limit beyond 256 MiB.
resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    memory: 2Gi

# Kubernetes does not allow these to change in a StatefulSet. The guide says how to grow the volumes.
storage:
  size: 20Gi
  # Empty for the default class. Choose one with a fast fsync: every write waits for it.
  className: ""

placement:
  # Never put two replicas on one node.
  separateNodes: true
  # Spread the replicas evenly over zones. Nodes without the label topology.kubernetes.io/zone then get none.
  spreadOverZones: true
  # These three apply to the chart's Jobs too. If the nodes have two architectures and the image only one, select it:
  # {kubernetes.io/arch: amd64}, or arm64.
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

podAnnotations: {}

# Run as user and group 65532. Turn it off on OpenShift, which assigns its own.
fixedUser: true

# An update pauses this long between pods. Keep it as long as the DNS cache, or clients that dial the pods by name can
# be left with only stale addresses.
minReadySeconds: 30

# A pod that is evicted or deleted keeps serving this long before its replica gets SIGTERM. With less, a node drain can cost
# etcd clients their leases. The image must have the program `sleep`.
stopDelaySeconds: 15

# The time from SIGTERM to SIGKILL; the chart adds stopDelaySeconds. A graceful stop can take 25 seconds plus settings.drain_ms.
terminationGracePeriodSeconds: 60

# The replicas admit each other by the cluster's secret, and the clients' logins derive from it. Helm creates the Secret
# NAME-secret, and NAME-worker with the workers' username and password. Both stay after an uninstall.
secret:
  # A Secret of yours, with the key `secret`, in place of both. Argo CD and `helm template` need one: see deploy/kubernetes/secrets.
  existingName: ""
  # Three upgrades replace the chart's secret: with add, with switch, and with this value empty again.
  rotation: ""

# Anyone who reaches ports 2380 and 2382 can act as a replica, unless TLS is on. A change needs a full stop.
openPeerPort: false
# Anyone who reaches port 2379 has all rights, unless authentication is on.
openClientPort: false

# Set secretName or certManager.issuerRef to turn TLS on.
tls:
  # A Secret with tls.crt, tls.key and ca.crt.
  secretName: ""
  certManager:
    # For example {name: quorate-ca, kind: Issuer}. The issuer must provide ca.crt.
    issuerRef: {}
  # Require client certificates. This Secret has their CA in ca.crt, and the Jobs' own certificate in tls.crt and tls.key.
  clientSecretName: ""

auth:
  # A Secret with root's password. The chart creates the user and enables authentication; it never disables it.
  rootSecretName: ""
  rootSecretKey: password
  # Authentication covers the coordinator API too.
  requireLogin: true

# Serve only what workers need on port 2379, and everything on port 2381, which only the chart's own pods and those of
# networkPolicy.operatorsFrom may reach. etcd clients, such as Milvus, then need port 2381.
operatorPort: false

networkPolicy:
  # Only the replicas may reach ports 2380 and 2382.
  enabled: true
  # Who may reach ports 2379 and 9091, as the `from` of an ingress rule. Empty for everyone.
  clientsFrom: []
  monitoringFrom: []
  # The same for extraPorts.
  programFrom: []
  # Who else may reach port 2381, with operatorPort. Empty for no other pod.
  operatorsFrom: []
  # Even if clientsFrom is empty, only the chart's own pods may reach port 2379.
  privateClientPort: false

disruptionBudget:
  enabled: true

# For the Prometheus Operator.
monitoring:
  serviceMonitor: false
  # Scrape with the viewer's login, which adds the series of each pool and role. Prometheus must then reach port 2379, or
  # port 2381 with operatorPort. By default, the chart does so unless that port is open, or limited to some pods.
  login: null
  alerts: false
  # The labels by which your Prometheus selects them.
  labels: {}

backup:
  enabled: false
  schedule: "0 * * * *"
  # How many backups to keep.
  keep: 24
  # Your own claim, which releases may share. Otherwise the chart creates one, which stays after an uninstall.
  existingClaim: ""
  # Allow for keep + 1 backups of twice the quota. Empty gives a new claim 32Gi, and leaves an existing one as it is.
  size: ""
  className: ""
  # For a restore every replica mounts the claim, so ReadWriteOnce is only enough on a single node.
  accessMode: ReadWriteMany

# Replaces the cluster's data with a backup, or a snapshot of etcd. It runs once for each id and file.
restore:
  id: ""
  # The path within the claim.
  file: ""
  # Defaults to the claim of the backups.
  existingClaim: ""
  # The new cluster raises its revision, so that watchers read the keys again. A number is added to the backup's
  # revision first, except that 0 keeps the revision and the history.
  bumpRevision: null

# Makes a new cluster from one pod's data after a loss of quorum, or on copied volumes. It runs once for each id and pod.
recover:
  id: ""
  from: ""

# Changes members and replaces outdated pods.
reconciler:
  # Run it as a Deployment instead of as Helm hooks, for tools that only apply manifests.
  continuous: false
  resources:
    requests:
      cpu: 100m
      memory: 32Mi
    limits:
      memory: 256Mi

# Only for deploy/helm/generate: keeps the selectors and variables that existing kustomize overlays rely on.
kustomizeBase: false
