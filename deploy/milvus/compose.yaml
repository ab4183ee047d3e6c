# Adds a standalone Milvus to the three replicas of ../compose.yaml, to try things out:
#
#   docker build -f deploy/Dockerfile -t quorate:0.11.0 .
#   docker compose -f deploy/compose.yaml -f deploy/milvus/compose.yaml up -d --wait
#   curl -s 127.0.0.1:9094/healthz         (clients of Milvus: 127.0.0.1:19530)
#
# `kill --signal KILL a` with the same two files kills one replica, and Milvus keeps running.
services:
  # Milvus before 2.3.7 cannot send a login to etcd, so a client certificate admits it. On one machine, one self-signed
  # certificate serves as the CA, the replicas' and the clients'. Milvus' image has openssl.
  certificate:
    image: ${MILVUS_IMAGE:-milvusdb/milvus:v2.6.28}
    entrypoint: [sh, -ec]
    command:
      - >-
        test -e tls.crt || openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj /CN=quorate
        -addext subjectAltName=DNS:a,DNS:b,DNS:c,IP:127.0.0.1 -keyout tls.key -out tls.crt;
        chown 65532 tls.key
    working_dir: /etc/quorate/tls
    network_mode: none
    user: "0:0"
    volumes:
      - certificate:/etc/quorate/tls
  a: &replica
    depends_on:
      certificate:
        condition: service_completed_successfully
    volumes:
      - certificate:/etc/quorate/tls:ro
    environment:
      QUORATE_TLS_CERT: /etc/quorate/tls/tls.crt
      QUORATE_TLS_KEY: /etc/quorate/tls/tls.key
      QUORATE_TLS_CA: /etc/quorate/tls/tls.crt
      QUORATE_TLS_CLIENT_CA: /etc/quorate/tls/tls.crt
      # A client needs that certificate, and then no login.
      QUORATE_OPEN_CLIENT_PORT: "true"
      # Milvus never compacts; its own manifests give etcd these.
      QUORATE_AUTO_COMPACTION_MODE: revision
      QUORATE_AUTO_COMPACTION_RETENTION: "1000"
  b: *replica
  c: *replica
  milvus:
    image: ${MILVUS_IMAGE:-milvusdb/milvus:v2.6.28}
    command: [milvus, run, standalone]
    # The volume belongs to root, which is no longer the image's user from Milvus 3.0 on.
    user: "0:0"
    # As in Milvus' own compose files.
    security_opt:
      - seccomp:unconfined
    restart: unless-stopped
    stop_grace_period: 60s
    networks:
      - quorate
    depends_on:
      a: &formed
        condition: service_healthy
      b: *formed
      c: *formed
    environment:
      ETCD_ENDPOINTS: a:2379,b:2379,c:2379
      ETCD_SSL_ENABLED: "true"
      ETCD_SSL_TLSCERT: /etc/quorate/tls/tls.crt
      ETCD_SSL_TLSKEY: /etc/quorate/tls/tls.key
      ETCD_SSL_TLSCACERT: /etc/quorate/tls/tls.crt
      # Vectors and the message log stay in the volume, so neither MinIO nor Pulsar is needed.
      DEPLOY_MODE: STANDALONE
      COMMON_STORAGETYPE: local
    healthcheck:
      test: [CMD, curl, -fsS, "http://127.0.0.1:9091/healthz"]
      interval: 5s
      timeout: 3s
      retries: 3
      start_period: 90s
    ports:
      - 127.0.0.1:19530:19530
      - 127.0.0.1:9094:9091
    volumes:
      - milvus:/var/lib/milvus
      - certificate:/etc/quorate/tls:ro

volumes:
  certificate: {}
  milvus: {}
