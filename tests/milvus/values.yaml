# Fits Milvus' chart to Milvus 2.3.5 on one small node without a registry. The lists of volumes repeat those of values-proxy.yaml.
image: {all: {tag: 2.3.5}}
minio: {enabled: false, tls: {enabled: false}}
pulsarv3: {enabled: false}
streaming: {enabled: false}
externalKafka: {enabled: true, securityProtocol: PLAINTEXT}
readinessProbe: {initialDelaySeconds: 5, periodSeconds: 2}
volumes: [{name: vectors, hostPath: {path: /run/milvus-vectors, type: DirectoryOrCreate}}, {name: ca, secret: {secretName: milvus-quorate}}]
volumeMounts: [{name: vectors, mountPath: /var/lib/milvus/data}, {name: ca, mountPath: /etc/quorate/ca}]
mixCoordinator: &small {enabled: true, resources: {requests: {cpu: 150m}}}
proxy: *small
queryNode: &diskless {<<: *small, disk: {enabled: false}}
dataNode: *small
indexNode: *diskless
