# Add these to values.yaml to run Milvus behind `quorate proxy`. See docs/milvus-deployment.md.
image:
  all:
    # Built from ./Dockerfile, and tagged like Milvus' own image. It has the replicas' addresses.
    repository: milvus-quorate
externalEtcd:
  endpoints:
    - 127.0.0.1:2379

# Fence only processes that have a standby.
mixCoordinator: &fenced
  extraEnv:
    - name: QUORATE_FENCE_TTL
      value: 3s
    # This list replaces the one in values.yaml.
    - name: GRPC_GRACEFULSTOPTIMEOUT
      value: "0"
rootCoordinator: *fenced
queryCoordinator: *fenced
dataCoordinator: *fenced
indexCoordinator: *fenced

# This replaces the text in values.yaml. With the keepalive, Milvus' processes give up on a coordinator that is suspended or
# whose host is dead.
extraConfigFiles:
  user.yaml: |
    grpc:
      client:
        maxBackoff: 0.5
        maxMaxAttempts: 100
        keepAliveTimeout: 1000
