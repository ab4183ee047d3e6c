# Sourced by ./compose and ./chart from the top of the repository, with $binary set. Installs what both need.
source .ci/common.sh
((EUID == 0)) || { echo "$0: needs root" >&2; exit 1; }

need debootstrap=debootstrap ip=iproute2 iptables=iptables strip=binutils
install_pymilvus
python=$target/pymilvus/bin/python
[[ -x $target/milvus/bin/milvus ]] || "$python" benches/milvus/install.py "$target/milvus"

export MILVUS_TESTS=$target/milvus-tests
mkdir -p "$MILVUS_TESTS"
if [[ ! -f $MILVUS_TESTS/engine/installed ]]; then
    # Unpacked, not installed: the packages would start services.
    rm -rf "$MILVUS_TESTS/engine" && mkdir "$MILVUS_TESTS/engine"
    apt-get update -qq
    (cd "$MILVUS_TESTS/engine" && apt-get download -qq -o APT::Sandbox::User=root docker.io containerd runc libdevmapper1.02.1)
    for package in "$MILVUS_TESTS"/engine/*.deb; do dpkg-deb -x "$package" "$MILVUS_TESTS/engine" && rm "$package"; done
    touch "$MILVUS_TESTS/engine/installed"
fi
if [[ ! -f $MILVUS_TESTS/debian.tar ]]; then
    # The host's release, for the same C library.
    root=$(mktemp -d)
    unshare --mount debootstrap --variant=minbase --include=curl,libaio1,libgomp1,libjemalloc2,openssl,tini \
        "$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)" "$root/debian" >/dev/null
    tar -cf "$root/debian.tar" -C "$root/debian" --exclude='./var/cache/apt/*' --exclude='./var/lib/apt/*' --exclude='./dev/*' .
    mv "$root/debian.tar" "$MILVUS_TESTS"
    rm -rf "$root"
fi

# No child process uses gRPC, so its fork handlers would only log.
export GRPC_ENABLE_FORK_SUPPORT=0 GRPC_VERBOSITY=none
export MILVUS_IMAGE=milvus:2.3.5
# The shipped files must name this image themselves.
unset QUORATE_IMAGE
image=quorate:$("$binary" --version | cut -d' ' -f2)
tests/milvus/with-docker tests/milvus/build-images "$binary" "$image" "$target/milvus"
