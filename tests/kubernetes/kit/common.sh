# Sourced by the other scripts.
set -euo pipefail
KIT=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
export KUBE_KIT_HOME=$(realpath -m "${KUBE_KIT_HOME:-$HOME/.cache/kube-kit}")
RUN=$KUBE_KIT_HOME/run # The files of the running cluster.
TOOLS=$KUBE_KIT_HOME/conda/bin:$KUBE_KIT_HOME/debs/usr/bin:$KUBE_KIT_HOME/debs/usr/sbin
NODE_IP=10.244.0.1

die() { echo "${0##*/}: $*" >&2; exit 1; }

# Distinguishes a process from a later one with the same id.
start_time() { sed 's/.*) //' "/proc/$1/stat" 2>/dev/null | awk '$1 != "Z" { print $20 }'; }

# Prints the id of the cluster's first process; fails when there is none.
node_pid() {
    local pid since
    [[ -s $RUN/pid ]] && read -r pid since <"$RUN/pid" && [[ $(start_time "$pid") == "$since" ]] && echo "$pid"
}

# within SECONDS COMMAND...: tries until the command succeeds.
within() {
    local end=$((SECONDS + $1))
    until "${@:2}" >/dev/null 2>&1; do
        ((SECONDS < end)) || return 1
        sleep 0.3
    done
}
