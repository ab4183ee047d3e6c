# Local storage, and the settings that have no usable default in Milvus' code.
etcd: {rootPath: by-dev}
common: {storageType: local}
localStorage: {path: /var/lib/milvus/data/}
rocksmq: {path: /var/lib/milvus/rdb_data}
quotaAndLimits: {enabled: true}
log: {level: info, stdout: true}
proxy: {port: 19530}
rootCoord: {port: 53100}
queryCoord: {port: 19531}
dataCoord: {port: 13333}
queryNode: {port: 21123}
dataNode: {port: 21124}
indexNode: {port: 21121}
# The test broker responds to a fetch only when this time is up.
kafka: {consumer: {fetch.wait.max.ms: 50}}
