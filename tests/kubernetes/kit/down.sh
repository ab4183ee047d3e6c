#!/usr/bin/env bash
# Stops the cluster and deletes its volumes, but keeps its logs. Killing the first process removes the namespaces.
source "$(dirname "$0")/common.sh"
gone() { ! node_pid; }
if pid=$(node_pid); then
    kill -KILL "$pid"
    within 60 gone || die "process $pid did not exit"
fi
remove() { [[ ! -d $1 ]] || find "$1" -depth -type d -exec rmdir {} +; }
if [[ -e $RUN/cgroups ]]; then
    while read -r cgroup; do within 20 remove "$cgroup" || die "$cgroup is still in use"; done <"$RUN/cgroups"
fi
rm -rf "$RUN"/{pid,ready,cgroups,pki,kubeconfig,etcd,volumes,var-lib}
