#!/usr/bin/env bash
# Starts a new, empty cluster of one node, and returns when pods can run.
source "$(dirname "$0")/common.sh"
((EUID == 0)) || die "needs root"
[[ -e $KUBE_KIT_HOME/images/pause_kit.tar ]] || die "run setup.sh first"
[[ -d /sys/fs/cgroup/memory ]] || die "needs cgroup v1"
case $KUBE_KIT_HOME:$KIT in /run/* | /var/l[io][bg]/* | *:/run/* | *:/var/l[io][bg]/*) die "the node hides /run, /var/lib and /var/log" ;; esac
! node_pid >/dev/null || die "a cluster is running already"
"$KIT/down.sh"
rm -rf "$RUN"
mkdir -p "$RUN"/{log,pki,cni,volumes,var-lib,var-log}
chmod 700 "$RUN/pki"
trap '"$KIT/down.sh"' EXIT

# A new cgroup below the caller's in each hierarchy. The node sees it as the root.
while IFS=: read -r _ controllers path; do
    parent=/sys/fs/cgroup/${controllers#name=}$path
    [[ -n $controllers && -d $parent ]] || continue
    mkdir "$parent/kube-kit-$$"
    echo "$parent/kube-kit-$$" >>"$RUN/cgroups"
    if [[ $controllers == cpuset ]]; then
        for file in cpuset.cpus cpuset.mems; do cat "$parent/$file" >"$parent/kube-kit-$$/$file"; done
    fi
done </proc/self/cgroup

(
    while read -r cgroup; do echo "$BASHPID" >"$cgroup/cgroup.procs"; done <"$RUN/cgroups"
    exec env -i PATH="$TOOLS:/usr/sbin:/usr/bin:/sbin:/bin" HOME="$RUN" KUBE_KIT_HOME="$KUBE_KIT_HOME" \
        setsid unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child --mount-proc "$KIT/node.sh"
) </dev/null >"$RUN/log/node.log" 2>&1 &
within 10 pgrep -P $! || die "no namespaces: $(tail -3 "$RUN/log/node.log")"
pid=$(pgrep -P $!)
echo "$pid $(start_time "$pid")" >"$RUN/pid"

settled() { [[ -e $RUN/ready ]] || ! node_pid; }
within 300 settled && [[ -e $RUN/ready ]] || die "did not start, see $RUN/log: $(tail -3 "$RUN/log/node.log")"
trap - EXIT
echo "up after $SECONDS s: $KIT/in.sh kubectl get nodes"
