# Sourced by `run` and `memory`, with $binary set. Installs the tools, and builds that binary's image.
: "${QUORATE_ETCD_BIN:?the directory of etcd and etcdctl 3.5}"
cd "$(dirname "$0")/../.."
source .ci/common.sh

need_kubernetes
need openssl=openssl pkill=procps strip=binutils
python_packages grpcio grpcio==1.86.1 grpcio-tools==1.86.1
conda_package kubernetes-helm=4

# image BINARY NAME:TAG
image() {
    mkdir -p "$target/kubernetes-image"
    strip -o "$target/kubernetes-image/quorate" "$1"
    "$kit/image.sh" "$target/kubernetes-image/quorate" "$2"
}
QUORATE_IMAGE=quorate:$(helm show chart deploy/helm/quorate | sed -n 's/^appVersion: //p' | tr -d '"')
export QUORATE_IMAGE QUORATE_BINARY=$binary
image "$binary" "$QUORATE_IMAGE"

run_scenarios() {
    "$kit/up.sh"
    trap '"$kit/down.sh"' EXIT
    # No child process uses gRPC, so its fork handlers would only log.
    GRPC_ENABLE_FORK_SUPPORT=0 GRPC_VERBOSITY=none "$kit/in.sh" "$target/grpcio/bin/python" tests/kubernetes/main.py \
        --logs "$target/kubernetes" --jobs "${QUORATE_KUBE_JOBS:-2}" "$@"
}
