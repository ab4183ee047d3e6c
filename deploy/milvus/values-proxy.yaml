# Add these to values.yaml to run Milvus behind `quorate proxy`. See docs/etcd/milvus.md.
image:
  all:
    # Built from ./Dockerfile, and tagged like Milvus' own image. It has the replicas' addresses.
    repository: milvus-quorate
externalEtcd:
  endpoints:
    - 127.0.0.1:2379

# The CA with which each proxy verifies the replicas. The guide creates the Secret.
volumes:
  - name: quorate-ca
    secret:
      secretName: milvus-quorate
      items: [{key: ca.crt, path: ca.crt}]
volumeMounts:
  - {name: quorate-ca, mountPath: /etc/quorate/ca, readOnly: true}

# Fence only processes that have a standby. Each declares the keys of its own role; `by-dev` is Milvus' etcd.rootPath.
# These lists replace those in values.yaml.
mixCoordinator:
  extraEnv:
    - &auth {name: ETCD_AUTH_ENABLED, value: "true"}
    - &user {name: ETCD_AUTH_USERNAME, valueFrom: {secretKeyRef: {name: milvus-quorate, key: username}}}
    - &password {name: ETCD_AUTH_PASSWORD, valueFrom: {secretKeyRef: {name: milvus-quorate, key: password}}}
    - &fence {name: QUORATE_FENCE_TTL, value: 3s}
    - &stop {name: GRPC_GRACEFULSTOPTIMEOUT, value: "0"}
    # The key of 2.6, and that of earlier releases.
    - name: QUORATE_STANDBY_FOR
      value: by-dev/meta/session/mixcoord,by-dev/meta/session/rootcoord
rootCoordinator:
  extraEnv: [*auth, *user, *password, *fence, *stop, {name: QUORATE_STANDBY_FOR, value: by-dev/meta/session/rootcoord}]
queryCoordinator:
  extraEnv: [*auth, *user, *password, *fence, *stop, {name: QUORATE_STANDBY_FOR, value: by-dev/meta/session/querycoord}]
dataCoordinator:
  extraEnv: [*auth, *user, *password, *fence, *stop, {name: QUORATE_STANDBY_FOR, value: by-dev/meta/session/datacoord}]
# From 2.3 on, the data coordinator does this one's work.
indexCoordinator:
  extraEnv: [*auth, *user, *password, *fence, *stop]

# This replaces the text in values.yaml. With the keepalive, Milvus' processes give up on a coordinator that is suspended or
# whose host is dead.
extraConfigFiles:
  user.yaml: |
    grpc:
      client:
        maxBackoff: 0.5
        maxMaxAttempts: 100
        keepAliveTimeout: 1000
