# Milvus' own image, with `quorate proxy` around whatever command it is given. See docs/etcd/milvus.md.
#   docker build -t milvus-quorate:v2.6.28 deploy/milvus

ARG QUORATE_IMAGE=quorate:0.11.0
ARG MILVUS_IMAGE=docker.io/milvusdb/milvus:v2.6.28

FROM ${QUORATE_IMAGE} AS quorate

FROM ${MILVUS_IMAGE}
COPY --from=quorate /usr/local/bin/quorate /usr/local/bin/quorate
# Running the binaries fails the build if Milvus' C library is too old, or its image has no tini.
RUN ["/tini", "-s", "--", "/usr/local/bin/quorate", "version"]
# The seeds have a default because Milvus' chart cannot give a variable to all its pods.
ARG SEEDS=quorate-0.coordinator.svc,quorate-1.coordinator.svc,quorate-2.coordinator.svc
ENV QUORATE_SEEDS=${SEEDS}
# Mount the output of `quorate secret ca` here.
ENV QUORATE_TLS_CA=/etc/quorate/ca/ca.crt
# This overrides Milvus' configuration files.
ENV ETCD_ENDPOINTS=127.0.0.1:2379
ENTRYPOINT ["/tini", "--", "/usr/local/bin/quorate", "proxy", "--"]
