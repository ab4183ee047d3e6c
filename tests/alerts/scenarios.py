"""Causes each critical alert in the real replicas of a closed cluster, and checks that no other one fires. `tests/full alerts` calls this.

    PYTHONPATH=../launcher unshare -nm python scenarios.py QUORATE_BINARY [SCENARIO...]

It changes the firewall and mounts a volume, so it needs network and mount namespaces of its own.
"""

import base64
import itertools
import json
import shutil
import signal
import subprocess
import sys
import time
import traceback
import urllib.error
from contextlib import contextmanager

import metric_names
from launcher import HOST, Cluster, fetch, free_port, on_loopback, wait_for
from prometheus import (
    TIMEOUT_SECONDS,
    WITH_SECRET,
    is_critical,
    monitor,
    of_secret,
    rule_groups,
    rules_of,
)

# Each scenario, and the critical alerts that it must raise.
SCENARIOS = {}
MIB = 1 << 20


def raises(*alerts):
    def register(scenario):
        SCENARIOS[scenario.__name__] = (scenario, alerts)
        return scenario

    return register


@contextmanager
def running(binary, members, **settings):
    with Cluster([*WITH_SECRET, binary, "serve"], members, **settings) as cluster:
        cluster.form()
        yield cluster


def addresses(cluster):
    return [member.address for member in cluster.members.values()]


def start_proxy(binary, cluster):
    address = f"{HOST}:{free_port()}"
    cluster.spawn("proxy", [binary, "proxy", "--listen", address, "--seeds", cluster.seeds])
    wait_for("the proxy", lambda: fetch(f"http://{address}/readyz"), OSError)
    return address


def leader_and_followers(cluster):
    def is_leader(name):
        return "\nquorate_is_leader 1" in cluster.fetch(name, "/metrics")

    leader = wait_for("a leader", lambda: next(filter(is_leader, cluster.members), None))
    return leader, [name for name in cluster.members if name != leader]


def restart(cluster, *names):
    cluster.start(*names)
    wait_for("the members to be ready", lambda: all(cluster.fetch(name, "/readyz") for name in cluster.members), OSError)


def call(binary, address, path, body):
    """Calls etcd's JSON gateway as the operator."""
    login = {"name": "quorate-operator", "password": of_secret(binary, "password", "operator")}
    token = json.loads(fetch(f"http://{address}/v3/auth/authenticate", login))["token"]
    return json.loads(fetch(f"http://{address}/v3/{path}", body, token=token))


def encode(data):
    return base64.b64encode(data).decode()


@raises()
def failover_and_rolling_restart(binary, expected):
    with running(binary, on_loopback("abc")) as cluster:
        proxy = start_proxy(binary, cluster)
        with monitor(binary, addresses(cluster), [proxy], expected=expected) as prometheus:
            leader, _ = leader_and_followers(cluster)
            cluster.stop(leader)
            prometheus.wait_until("up == 0")
            prometheus.let_pending_alerts_fire()
            restart(cluster, leader)
            for name in cluster.members:
                cluster.stop(name, by=signal.SIGTERM)
                restart(cluster, name)
            prometheus.wait_until_clear()


@raises()
def metrics_exist(binary, expected):
    with running(binary, on_loopback("abc")) as cluster:
        proxy = start_proxy(binary, cluster)
        # A gRPC method has series from its first call on.
        call(binary, proxy, "kv/put", {"key": encode(b"key")})
        with monitor(binary, addresses(cluster), [proxy], expected=expected) as prometheus:
            metric_names.check(prometheus)


@raises("QuorateNoLeader", "QuorateProxyNotReady")
def lost_quorum(binary, expected):
    with running(binary, on_loopback("abc")) as cluster:
        proxy = start_proxy(binary, cluster)
        with monitor(binary, addresses(cluster), [proxy], expected=expected) as prometheus:

            def check_outage():
                for alert in expected:
                    prometheus.wait_until_firing(alert)
                # etcd's own alert reads this metric of the survivor.
                prometheus.wait_until("count(etcd_server_has_leader) == 1 and sum(etcd_server_has_leader) == 0")

            _, followers = leader_and_followers(cluster)
            cluster.stop(*followers)
            check_outage()
            restart(cluster, *followers)
            prometheus.wait_until_clear()

            # A frozen process closes no connection, like a host without power.
            leader, followers = leader_and_followers(cluster)
            frozen = [cluster.processes[name] for name in (leader, followers[0])]
            for process in frozen:
                process.send_signal(signal.SIGSTOP)
            check_outage()
            for process in frozen:
                process.send_signal(signal.SIGCONT)
            prometheus.wait_until_clear()


@contextmanager
def partition(member, group):
    """Drops the peer traffic of the member whose process has this group id. Its client port stays reachable."""
    rules = f"""table inet partition {{
        chain output {{
            type filter hook output priority 0
            tcp sport {member.client_port} accept
            tcp dport {{ {member.peer_port}, {member.liveness_port} }} drop
            meta skgid {group} drop
        }}
    }}"""
    subprocess.run(["nft", "-f", "-"], input=rules, text=True, check=True)
    try:
        yield
    finally:
        subprocess.run(["nft", "delete", "table", "inet", "partition"], check=True)


@raises()
def cut_off_leader(binary, expected):
    members, groups = on_loopback("abc"), {"a": 60001, "b": 60002, "c": 60003}
    for name, member in members.items():
        member.wrapper = ["setpriv", f"--regid={groups[name]}", "--clear-groups"]
    with running(binary, members) as cluster, monitor(binary, addresses(cluster), expected=expected) as prometheus:
        leader, _ = leader_and_followers(cluster)
        instance = members[leader].address
        with partition(members[leader], groups[leader]):
            prometheus.wait_until(f'quorate_is_leader{{instance!="{instance}"}} == 1')
            prometheus.let_pending_alerts_fire()
            prometheus.wait_until(f'quorate_is_ready{{instance="{instance}"}} == 0')
        prometheus.wait_until("sum(quorate_has_leader) == 3")


@raises("QuorateTwoLeaders")
def two_clusters_in_one_job(binary, expected):
    with (
        running(binary, on_loopback("a")) as first,
        running(binary, on_loopback("b")) as second,
        monitor(binary, addresses(first) + addresses(second), expected=expected) as prometheus,
    ):
        prometheus.wait_until_firing("QuorateTwoLeaders")
        second.stop("b")
        prometheus.wait_until_clear(stopped_targets=1)


@raises("QuorateStorageDamaged")
def moved_data_directory(binary, expected):
    with running(binary, on_loopback("abc")) as cluster, monitor(binary, addresses(cluster), expected=expected) as prometheus:
        leader, [follower, _] = leader_and_followers(cluster)
        moved = (cluster.directory / follower).rename(cluster.directory / "moved")
        # An idle replica would notice only at its next background check, after up to a minute.
        call(binary, cluster.members[leader].address, "kv/put", {"key": encode(b"key")})
        assert prometheus.wait_until_firing("QuorateStorageDamaged")["instance"] == cluster.members[follower].address
        moved.rename(cluster.directory / follower)
        prometheus.wait_until_clear()


@raises("QuorateMemoryAlarm")
def full_memory(binary, expected):
    # The replica reads its limit from private copies of the files of cgroup v1 and v2, so that this runs on either.
    limit_mib = 64
    show_limit = f"""mount -t tmpfs none /sys/fs/cgroup && mkdir /sys/fs/cgroup/memory &&
        echo {limit_mib * MIB} | tee /sys/fs/cgroup/memory.max >/sys/fs/cgroup/memory/memory.limit_in_bytes && exec "$@" """
    members = on_loopback("a")
    members["a"].wrapper = ["unshare", "--mount", "sh", "-c", show_limit, "sh"]
    # The default quota would reject the puts before the memory is short.
    with running(binary, members, quota_backend_bytes="1GiB") as cluster, monitor(binary, addresses(cluster), expected=expected) as prometheus:
        keys = (b"key%d" % number for number in itertools.count())

        # The first alarm can clear when the replica frees its buffers. So the client keeps writing, as a real one would.
        def put_and_check():
            try:
                call(binary, cluster.seeds, "kv/put", {"key": encode(next(keys)), "value": encode(bytes(MIB))})
            except urllib.error.HTTPError as error:
                assert b"database space exceeded" in error.read()
            return "QuorateMemoryAlarm" in prometheus.fired()

        wait_for("the memory alert", put_and_check, timeout=TIMEOUT_SECONDS, pause=0.5)
        deleted = call(binary, cluster.seeds, "kv/deleterange", {"key": encode(b"key"), "range_end": encode(b"kez")})
        call(binary, cluster.seeds, "kv/compaction", {"revision": deleted["header"]["revision"]})
        prometheus.wait_until_clear()


@contextmanager
def small_volume(path, mib):
    path.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={mib}m,mode=700", "volume", path], check=True)
    try:
        yield path
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


@raises("QuorateDiskAlarm")
def full_disk(binary, expected):
    with Cluster([*WITH_SECRET, binary, "serve"], on_loopback("a")) as cluster, small_volume(cluster.directory / "a", 64) as volume:
        cluster.form()
        with monitor(binary, addresses(cluster), expected=expected) as prometheus:
            # This leaves less than the replica wants, and more than it must have.
            (volume / "first").write_bytes(bytes(shutil.disk_usage(volume).free - 8 * MIB))
            prometheus.wait_until('ALERTS{alertname="QuorateDiskSpaceLow"} and on () quorate_disk_alarm == 0')
            (volume / "second").write_bytes(bytes(7 * MIB))
            prometheus.wait_until_firing("QuorateDiskAlarm")
            (volume / "first").unlink()
            prometheus.wait_until_clear()
            prometheus.wait_until('absent(ALERTS{alertname="QuorateDiskSpaceLow"})')


@raises("QuorateProxyNotReady", "QuorateProxyClusterChanged")
def replaced_cluster(binary, expected):
    with running(binary, on_loopback("a")) as cluster, Cluster([*WITH_SECRET, binary, "serve"], cluster.members) as replacement:
        proxy = start_proxy(binary, cluster)
        with monitor(binary, [], [proxy], expected=expected) as prometheus:
            cluster.stop("a")
            prometheus.wait_until_firing("QuorateProxyNotReady")
            replacement.form()
            prometheus.wait_until_firing("QuorateProxyClusterChanged")
            prometheus.wait_until_clear()


@raises("QuorateRoleVacant")
def failing_role(binary, expected):
    with running(binary, on_loopback("a")) as cluster, monitor(binary, addresses(cluster), expected=expected) as prometheus:
        healthy = cluster.directory / "healthy"
        healthy.touch()
        for host in "xy":
            campaign = [f"--seeds={cluster.seeds}", "--role=web", f"--name={host}", f"--host-check=test -e {healthy}"]
            cluster.spawn(host, [*WITH_SECRET, binary, "run", *campaign, "--", "sleep", "600"])
        prometheus.wait_until('quorate_role_standbys{role="web"} == 1 unless on () ALERTS{alertname=~"QuorateRole.*"}')
        cluster.stop("y", by=signal.SIGTERM)
        prometheus.wait_until('ALERTS{alertname="QuorateRoleWithoutStandby"}')
        healthy.unlink()
        prometheus.wait_until_firing("QuorateRoleVacant")
        healthy.touch()
        prometheus.wait_until_clear()
        cluster.stop("x", by=signal.SIGTERM)
        prometheus.wait_until('ALERTS{alertname="QuorateRoleGone"}')


def main(binary, *names):
    critical = {rule["alert"] for rule in rules_of(rule_groups()) if is_critical(rule)}
    covered = {alert for _, alerts in SCENARIOS.values() for alert in alerts}
    assert critical == covered, f"the critical alerts and the scenarios differ in {critical ^ covered}"
    if unknown := set(names) - set(SCENARIOS):
        sys.exit(f"there is no scenario {', '.join(unknown)}; choose from: {' '.join(SCENARIOS)}")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    failed = []
    for name in names or SCENARIOS:
        scenario, alerts = SCENARIOS[name]
        began = time.monotonic()
        try:
            scenario(binary, alerts)
        except (AssertionError, OSError):
            traceback.print_exc()
            failed.append(name)
        print(f"{name}: {'FAILED' if name in failed else 'passed'} in {time.monotonic() - began:.0f} s", flush=True)
    if failed:
        sys.exit(f"failed: {' '.join(failed)}")


if __name__ == "__main__":
    main(*sys.argv[1:])
