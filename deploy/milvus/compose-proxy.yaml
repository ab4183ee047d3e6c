# Add this to compose.yaml to run Milvus behind `quorate proxy`. See docs/etcd/milvus.md.
services:
  milvus:
    image: milvus-quorate:compose
    build:
      # Relative to the first compose file.
      context: milvus
      args:
        QUORATE_IMAGE: ${QUORATE_IMAGE:-quorate:0.11.0}
        MILVUS_IMAGE: ${MILVUS_IMAGE:-milvusdb/milvus:v2.6.28}
    environment:
      QUORATE_SEEDS: a:2379,b:2379,c:2379
      QUORATE_TLS_CERT: /etc/quorate/tls/tls.crt
      QUORATE_TLS_KEY: /etc/quorate/tls/tls.key
      QUORATE_TLS_CA: /etc/quorate/tls/tls.crt
      ETCD_ENDPOINTS: 127.0.0.1:2379
      ETCD_SSL_ENABLED: "false"
