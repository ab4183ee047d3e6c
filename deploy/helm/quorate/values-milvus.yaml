# Quorate in place of Milvus' etcd. See docs/etcd/milvus.md.
settings:
  # Milvus never compacts; its own chart gives etcd these.
  auto_compaction_mode: revision
  auto_compaction_retention: 1000
resources:
  requests:
    memory: 2Gi
  limits:
    # Makes the default quota the 4 GiB that Milvus gives etcd.
    memory: 12544Mi
