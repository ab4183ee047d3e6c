# Values for Milvus' Helm chart that replace its etcd with Quorate. Alone, they connect Milvus directly to the replicas;
# values-proxy.yaml adds the proxy. See docs/etcd/milvus.md.
etcd:
  enabled: false
externalEtcd:
  enabled: true
  # Quorate runs in the namespace `coordinator` here. Milvus may run in another.
  endpoints:
    - quorate-0.coordinator.svc:2379
    - quorate-1.coordinator.svc:2379
    - quorate-2.coordinator.svc:2379

# Every process logs in to Quorate, which needs Milvus 2.3.7 or later. The guide creates the Secret.
proxy: &node
  extraEnv:
    - &auth {name: ETCD_AUTH_ENABLED, value: "true"}
    - &user {name: ETCD_AUTH_USERNAME, valueFrom: {secretKeyRef: {name: milvus-quorate, key: username}}}
    - &password {name: ETCD_AUTH_PASSWORD, valueFrom: {secretKeyRef: {name: milvus-quorate, key: password}}}
queryNode: *node
dataNode: *node
indexNode: *node
streamingNode: *node
standalone: *node

# The chart's default is one coordinator process, with no standby to take over.
mixCoordinator: &standby
  replicas: 2
  activeStandby:
    enabled: true
  extraEnv:
    - *auth
    - *user
    - *password
    # A coordinator exits at once on SIGTERM. In user.yaml this would also abort inserts at Milvus' proxy, which clients then repeat.
    - name: GRPC_GRACEFULSTOPTIMEOUT
      value: "0"
# Charts from before August 2024 run these four instead. Later ones leave them disabled.
rootCoordinator: *standby
queryCoordinator: *standby
dataCoordinator: *standby
indexCoordinator: *standby

# A coordinator's callers retry often enough to find the standby quickly.
extraConfigFiles:
  user.yaml: |
    grpc:
      client:
        maxBackoff: 0.5
        maxMaxAttempts: 100
