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
            # Milvus never compacts; its own manifests give etcd these.
            - name: QUORATE_AUTO_COMPACTION_MODE
              value: revision
            - name: QUORATE_AUTO_COMPACTION_RETENTION
              value: "1000"
          resources:
            requests:
              memory: 2Gi
            limits:
              # Makes the default quota the 4 GiB that Milvus gives etcd.
              memory: 12544Mi
