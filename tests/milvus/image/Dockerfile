# Milvus 2.3.5 from its Python package, laid out like Milvus' own image.
FROM base:local
COPY --from=milvus-package:local / /milvus/
RUN cp /usr/bin/tini /tini && mkdir /milvus/configs && mv /milvus/glog.conf /milvus/configs
COPY milvus.yaml /milvus/configs/
COPY milvus /usr/local/bin/
ENV PATH=/usr/local/bin:/usr/bin:/bin LD_LIBRARY_PATH=/milvus/lib LD_PRELOAD=libjemalloc.so.2
WORKDIR /milvus
ENTRYPOINT ["/tini", "--"]
