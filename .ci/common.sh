# Sourced by .ci/run and tests/full, from the top of the repository.

export PYTHONDONTWRITEBYTECODE=1
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
# The crate etcd-client is optional because its build needs protoc.
workspace=(--workspace --locked --features quorate-testkit/etcd-client)
# The exit status of a stage that cannot run here.
skip_status=77

# stage NAME: runs the function of that name, and reports its wall and CPU time.
stage() {
    local TIMEFORMAT="=== $1: %0R s, CPU %0U s user, %0S s system"
    printf '\n=== %s (%s)\n' "$1" "$(date -u +%H:%M:%S)"
    time "${1//-/_}"
}

# select_stages ARGUMENT...: narrows $stages to the named ones, or lists them and exits.
select_stages() {
    local name
    if [[ ${1:-} == --list ]]; then
        printf '%s\n' "${stages[@]}"
        exit
    fi
    for name in "$@"; do
        if [[ $name == *" "* || " ${stages[*]} " != *" $name "* ]]; then
            echo "$0: there is no stage '$name'; choose from: ${stages[*]}" >&2
            exit 2
        fi
    done
    (($# == 0)) || stages=("$@")
}

# Runs all of $stages, also after a failure, and sets $skipped. Exits with 1 if one has failed.
run_stages() {
    local name passed=() failed=()
    skipped=()
    for name in "${stages[@]}"; do
        # Bash ignores `set -e` inside a tested command, so the status is read afterwards.
        set +e
        (set -e; stage "$name")
        case $? in
        0) passed+=("$name") ;;
        "$skip_status") skipped+=("$name") ;;
        *) failed+=("$name") ;;
        esac
        set -e
    done
    echo
    echo "$0: passed: ${passed[*]:-nothing} ($SECONDS s)"
    ((${#skipped[@]} == 0)) || echo "$0: skipped: ${skipped[*]}"
    if ((${#failed[@]})); then
        echo "$0: failed: ${failed[*]}" >&2
        exit 1
    fi
}

# selected_tests ARGUMENT...: `cargo test` on the workspace, which by itself passes if its filter selects nothing.
selected_tests() {
    local log=$target/selected-tests-$BASHPID.log
    cargo test "${workspace[@]}" --no-fail-fast "$@" | tee "$log"
    grep -aqE '^test result: .*ok.* [1-9][0-9]* passed' "$log" || { echo "$0: no test matches: $*" >&2; exit 1; }
    rm "$log"
}

# lock NAME: waits until no other process installs NAME. The lock lasts until the calling subshell ends.
lock() {
    mkdir -p "$target"
    exec 9>"$target/$1.lock"
    flock 9
}

# need COMMAND=PACKAGE...: installs the Debian packages of the commands that are missing.
need() {
    local pair missing=()
    for pair in "$@"; do
        command -v "${pair%%=*}" >/dev/null || missing+=("${pair#*=}")
    done
    ((${#missing[@]} == 0)) || install_packages "${missing[@]}"
}

install_packages() {
    apt-get update -qq
    apt-get install -y -qq --no-install-recommends "$@"
}

# python_packages NAME REQUIREMENT...: a virtual environment in $target/NAME with exactly these requirements.
python_packages() (
    local at=$target/$1 wanted
    lock "$1"
    shift
    wanted="$(python3 --version) $*"
    [[ -f $at/installed && $(<"$at/installed") == "$wanted" ]] && return
    python3 -m venv --clear "$at"
    "$at/bin/pip" install --quiet --disable-pip-version-check --only-binary :all: "$@"
    echo "$wanted" >"$at/installed"
)

# The linters, and the libraries of tests/api/interfaces.
install_python_lint() {
    python_packages python-lint ruff==0.17.9 mypy==2.5.0 griffe==2.5.0 protobuf==7.37.1 types-protobuf==7.37.0.20261227
}

vector_db_libraries() {
    python_packages vector-db cryptography==51.0.1 faiss-cpu==1.16.1 grpcio==1.86.1 numpy==2.6.0 protobuf==7.37.1 pyarrow==27.0.0 pymilvus==3.0.5 \
        hatchling==1.33.0 mypy==2.5.0 pytest==9.2.0 types-grpcio==1.86.1.20261226 types-protobuf==7.37.0.20261227
}

# Builds the example database as its README does, into $target/vector-db, with pinned libraries and its test tools.
install_vector_db() {
    vector_db_libraries
    "$target/vector-db/bin/pip" install --quiet --disable-pip-version-check ./examples/vector-db
}

# The client of Milvus 2.3, in $target/pymilvus. Its requirements.txt says why it is installed apart.
install_pymilvus() {
    local requirements
    mapfile -t requirements < <(grep -v '^#' benches/milvus/requirements.txt)
    python_packages pymilvus "${requirements[@]}"
    "$target/pymilvus/bin/pip" install --quiet --disable-pip-version-check --no-deps pymilvus==2.3.7
}

workers_libraries() {
    python_packages workers cryptography==51.0.1 grpcio==1.86.1 protobuf==7.37.1 grpcio-tools==1.86.1 mypy-protobuf==5.1.0 \
        hatchling==1.33.0 mypy==2.5.0 pytest==9.2.0 types-grpcio==1.86.1.20261226 types-protobuf==7.37.0.20261227
}

# Builds the Python and Go workers of tests/workers and examples/scheduler, into $target/workers.
install_workers() {
    local at=$target/workers
    workers_libraries
    PATH=$at/bin:$PATH pip install --quiet --disable-pip-version-check --no-build-isolation ./clients/python
    mkdir -p "$at/stubs"
    PATH=$at/bin:$PATH python -m grpc_tools.protoc -Iexamples/scheduler --{python,grpc_python,mypy,mypy_grpc}_out="$at/stubs" scheduler.proto
    need_go
    go -C clients/go build -o "$at/go-worker" ./internal/testworker
    go -C examples/scheduler/go build -o "$at/scheduler-go-worker" .
}

# Builds the examples and the binaries with the same features as the tests, which avoids a second build.
build_programs() {
    cargo test "${workspace[@]}" --quiet --no-run
    build_quorate
}

build_quorate() {
    cargo test "${workspace[@]}" --quiet --no-run --test commands
}

# worker_scenarios PYTEST_ARGUMENT...: runs tests/workers with the programs that install_workers has built.
worker_scenarios() {
    build_programs
    PYTHONPATH=$target/workers/stubs "$target/workers/bin/pytest" -q tests/workers "$@" \
        --quorate="$target/debug/quorate" --rust-worker="$target/debug/examples/pool_worker" --go-worker="$target/workers/go-worker" \
        --scheduler="$target/debug/scheduler" --scheduler-go-worker="$target/workers/scheduler-go-worker" \
        --steering="$target/debug/examples/steering"
}

# conda_package NAME=VERSION: puts the programs of this conda-forge package on the PATH.
conda_package() {
    local at=$target/conda-${1/=/-}
    if [[ ! -f $at/installed ]]; then
        command -v micromamba >/dev/null || { echo "$0: needs micromamba to install $1" >&2; exit 1; }
        rm -rf "$at"
        micromamba create --quiet --yes --prefix "$at" --override-channels --channel conda-forge "$1"
        touch "$at/installed"
    fi
    PATH=$at/bin:$PATH
}

# Installs the one-node Kubernetes, and sets $kit to its scripts.
need_kubernetes() {
    if [[ ! -d /sys/fs/cgroup/memory ]]; then
        echo "skipped: the test cluster needs cgroup v1; see tests/kubernetes/README.md"
        exit "$skip_status"
    fi
    kit=$PWD/tests/kubernetes/kit
    "$kit/setup.sh"
}

need_protoc() {
    need protoc=protobuf-compiler
    [[ -f /usr/include/google/protobuf/descriptor.proto ]] || install_packages libprotobuf-dev
}

need_go() {
    export CGO_ENABLED=0
    go -C tests list -m >/dev/null || { echo "$0: needs Go 1.27" >&2; exit 1; }
}

# A machine that cannot download the pinned toolchain may have it, or a later one, under the name `stable`.
rust_toolchain() {
    if ! cargo --version &>/dev/null && rustup run stable cargo --version >/dev/null; then
        export RUSTUP_TOOLCHAIN=stable
        echo "$0: rustup lacks the toolchain of rust-toolchain.toml; using stable, $(rustc --version)" >&2
    fi
}

# A real etcd to compare with.
need_etcd() {
    (
        lock etcd-debian
        [[ -x $target/etcd-debian/usr/bin/3.4/etcdctl ]] || tests/etcd/install "$target/etcd-debian"
    )
    export QUORATE_ETCD_BIN=$target/etcd-debian/usr/bin QUORATE_REQUIRE_ETCD=1
}

# What the build needs.
tools() {
    mkdir -p "$target"
    rust_toolchain
    need cc=gcc ps=procps setpriv=util-linux
    [[ -f /usr/include/stdlib.h ]] || install_packages libc6-dev
    need_protoc
    python3 -c 'import sys; sys.exit(sys.version_info < (3, 15))' || { echo "$0: needs Python 3.15 as python3" >&2; exit 1; }
    cargo fetch --locked --quiet
}
