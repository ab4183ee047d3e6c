# Quorate's image with the scheduler added, for the Helm chart. From the top of the repository:
#   docker build -f deploy/Dockerfile -t quorate:0.11.0 .
#   docker build -f examples/scheduler/Dockerfile -t scheduler:0.1.0 .
#   helm install scheduler deploy/helm/quorate --set 'image.repository=scheduler,image.tag=0.1.0,command={scheduler}'

ARG BUILDER=docker.io/library/rust:1.100-bookworm
# Use the release that the program embeds, because a restore writes the program's data directory.
ARG QUORATE_IMAGE=quorate:0.11.0

FROM ${BUILDER} AS binary
WORKDIR /source
COPY . .
RUN cargo build --release --locked --package scheduler

# The entry point stays `quorate`, which the chart's hooks and jobs run.
FROM ${QUORATE_IMAGE}
COPY --from=binary --chmod=0755 /source/target/release/scheduler /usr/local/bin/scheduler
# Running the binary fails the build if the image's C library is too old.
RUN scheduler --help >/dev/null
