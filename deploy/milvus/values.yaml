# For Milvus' Helm chart: its etcd is left out, and Quorate's pods stand in its place. The namespace is the one that Quorate was
# put into; Milvus may be in another.
#
#   helm install milvus zilliztech/milvus -f deploy/milvus/values.yaml
etcd:
  enabled: false
externalEtcd:
  enabled: true
  endpoints:
    - quorate-0.quorate-peers.coordinator.svc:2379
    - quorate-1.quorate-peers.coordinator.svc:2379
    - quorate-2.quorate-peers.coordinator.svc:2379
# Two of each coordinator, so that there is somebody to take over.
rootCoordinator: &standby
  replicas: 2
  activeStandby:
    enabled: true
queryCoordinator: *standby
dataCoordinator: *standby
indexCoordinator: *standby
# A coordinator that is told to stop ends at once, and its standby takes over; whoever calls it tries again soon. See
# docs/milvus.md.
extraConfigFiles:
  user.yaml: |
    grpc:
      gracefulStopTimeout: 0
      client:
        maxBackoff: 0.5
        maxMaxAttempts: 100
