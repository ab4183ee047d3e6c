apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
spec:
  template:
    spec:
      containers:
        - name: quorate
          env:
            # A lease whose keeper's connection breaks is revoked when nobody keeps it for so long: a crashed coordinator of Milvus
            # is replaced within a second or two, not when its session's 60 s are over.
            - name: QUORATE_LEASE_ORPHAN_GRACE
              value: 1s
            # Milvus never compacts; its own manifests give etcd these.
            - name: QUORATE_AUTO_COMPACTION_MODE
              value: revision
            - name: QUORATE_AUTO_COMPACTION_RETENTION
              value: "1000"
