# The image of one replica, built from source. From the top of the repository:
#   docker build -f deploy/Dockerfile -t quorate:0.11.0 .
# With a binary at hand, Dockerfile.binary needs no compiler. Both end in the same image (deploy/check compares them).

# Both must have the same C library, or the base a newer one.
ARG BUILDER=docker.io/library/rust:1.100-bookworm
# Any base with glibc and a shell.
ARG BASE=docker.io/library/debian:bookworm-slim

FROM ${BUILDER} AS binary
WORKDIR /source
COPY . .
# For `quorate version`: --build-arg QUORATE_COMMIT=$(git rev-parse --short=12 HEAD)
ARG QUORATE_COMMIT
RUN cargo build --release --locked && cp target/release/quorate /quorate

FROM ${BASE}
COPY --from=binary --chmod=0755 /quorate /usr/local/bin/quorate
# Running the binary fails the build if the base's C library is too old.
RUN quorate version && install -d -m 0750 -o 65532 -g 65532 /var/lib/quorate
USER 65532:65532
ENV QUORATE_DATA_DIR=/var/lib/quorate/data
EXPOSE 2379 2380 2382 9091
VOLUME /var/lib/quorate
ENTRYPOINT ["/usr/local/bin/quorate"]
CMD ["serve"]
