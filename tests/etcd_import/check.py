"""Saves snapshots of real etcd servers, restores them into Quorate, exports them back, and compares all three.

    check.py QUORATE ETCD_BIN [OTHER_ETCD_BIN...]

Each ETCD_BIN is a directory with `etcd`. The first also has the `etcdctl` that is used throughout, and is the one
whose snapshot is grown to measure how the import and the export scale.
"""

import base64
import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "launcher"))
from launcher import Cluster, fetch, on_loopback, wait_for

QUORATE, *ETCD_BINS = sys.argv[1:]
KEYS = int(os.environ.get("QUORATE_IMPORT_KEYS", "100000"))
SCALE = 10
# Linear growth gives 1 and quadratic growth 10. Ordered maps and cache misses add a little.
CPU_PER_KEY_GROWTH_MAX = 2.5
BATCH = KEYS // 20
TIMEOUT_S = 300
ROOT, READER = "root:root-secret", "reader:" + "long-" * 14


@contextlib.contextmanager
def running(command, **options):
    with subprocess.Popen(command, **options) as process:
        try:
            yield process
        finally:
            process.terminate()


class Server:
    """An endpoint of etcd or of Quorate."""

    def __init__(self, port, user=None):
        self.port, self.user = port, user

    def command(self, *arguments, user=None):
        login = ["--user", user or self.user] if user or self.user else []
        timeouts = [f"--dial-timeout={TIMEOUT_S}s", f"--command-timeout={TIMEOUT_S}s"]
        return [f"{ETCD_BINS[0]}/etcdctl", f"--endpoints=127.0.0.1:{self.port}", *timeouts, *login, *map(str, arguments)]

    def attempt(self, *arguments, user=None):
        return subprocess.run(self.command(*arguments, user=user), capture_output=True, text=True, check=False)

    def run(self, *arguments, user=None):
        result = self.attempt(*arguments, user=user)
        assert result.returncode == 0, f"{arguments}: {result.stderr}"
        return result.stdout

    def json(self, *arguments):
        return json.loads(self.run(*arguments, "--write-out=json"))

    def fails(self, message, *arguments, user=None):
        result = self.attempt(*arguments, user=user)
        assert result.returncode != 0 and message in result.stderr, f"{arguments}: {result}"

    def revision(self):
        return self.json("get", "none")["header"]["revision"]

    def wait_until_serving(self, process):
        def serves():
            assert process.poll() is None, "the server has exited"
            return self.attempt("get", "none", "--dial-timeout=2s", "--command-timeout=2s").returncode == 0

        wait_for("the server", serves, timeout=TIMEOUT_S)

    def put_all(self, numbers, value, lease=0):
        """Writes through etcd's JSON gateway, in large transactions."""
        for start in range(0, len(numbers), BATCH):
            puts = [{"key": encode(key(n)), "value": encode(f"{value}-{n:040}"), "lease": lease} for n in numbers[start:start + BATCH]]
            fetch(f"http://127.0.0.1:{self.port}/v3/kv/txn", {"success": [{"request_put": put} for put in puts]}, TIMEOUT_S)

    def events(self, start, end):
        """The events of a watch from `start`, until one of revision `end` has arrived."""
        command = self.command("watch", "", "--prefix", "--prev-kv", f"--rev={start}", "--write-out=json")
        events = []
        with running(command, stdout=subprocess.PIPE) as watcher:
            timeout = threading.Timer(TIMEOUT_S, watcher.kill)
            timeout.daemon = True
            timeout.start()
            for line in watcher.stdout:
                events += json.loads(line)["Events"] or []
                if events and events[-1]["kv"]["mod_revision"] >= end:
                    timeout.cancel()
                    return events
        raise AssertionError(f"the watch ended before revision {end}")


def encode(text):
    return base64.b64encode(text.encode()).decode()


def key(number):
    """Keys are scattered, so that the order of revisions is not the order of keys."""
    return f"key/{number * 2654435761 % 2**32:08x}"


@contextlib.contextmanager
def started(cluster, user=None):
    """Yields the members once they serve, and then shuts them down, so that their files are complete."""
    with cluster:
        cluster.start(*cluster.members)
        servers = [Server(member.client_port, user) for member in cluster.members.values()]
        for server, process in zip(servers, cluster.processes.values(), strict=True):
            server.wait_until_serving(process)
        yield servers
        cluster.stop(*cluster.members, by=signal.SIGTERM)


@contextlib.contextmanager
def etcd(directory, work, snapshot=None, user=None):
    cluster = Cluster([f"{directory}/etcd"], on_loopback(["etcd"]), work, max_txn_ops=BATCH)
    if snapshot:
        peer = cluster.members["etcd"].peer_url
        flags = ["--name=etcd", f"--data-dir={work}/etcd", f"--initial-cluster=etcd={peer}", f"--initial-advertise-peer-urls={peer}"]
        subprocess.run([f"{ETCD_BINS[0]}/etcdutl", "snapshot", "restore", snapshot, *flags], check=True, capture_output=True)
    with started(cluster, user) as (server,):
        yield server


def restore(snapshot, data_dir, name, replicas, *flags):
    command = [QUORATE, "snapshot", "restore", snapshot, f"--data-dir={data_dir}", f"--name={name}", f"--replicas={replicas}"]
    return timed([*command, *flags])


def timed(command):
    """Returns the command's result and its CPU time in seconds."""
    before = os.times()
    result = subprocess.run([*command, "--output=json"], stdout=subprocess.PIPE, check=True)
    after = os.times()
    cpu_s = after.children_user + after.children_system - before.children_user - before.children_system
    return json.loads(result.stdout), cpu_s


def quorate(snapshot, work, names, *flags, user=None):
    """Restores and starts a cluster."""
    cluster = Cluster([QUORATE, "serve"], on_loopback(names), work)
    results = [restore(snapshot, work / name, name, cluster.replicas(), *flags)[0] for name in names]
    assert len({(result["cluster_id"], result["state_digest"]) for result in results}) == 1, results
    return started(cluster, user)


def fill(source):
    """Returns the compacted revision and the ids of the leases."""
    source.put_all(range(KEYS), "first")
    source.put_all(range(0, KEYS, 10), "second")
    source.run("del", "key/00", "--prefix")
    source.run("put", "compacted", "here")
    compacted = source.revision()
    source.run("compact", compacted, "--physical")
    source.put_all(range(0, KEYS, 5), "third")
    source.run("del", "key/1", "--prefix")
    source.put_all(range(0, KEYS, 7), "fourth")
    leases = [source.json("lease", "grant", ttl)["ID"] for ttl in (3600, 7200, 9000)]
    for number, lease in enumerate(leases):
        source.put_all(range(KEYS + number, KEYS + KEYS // 10, 3), "leased", lease)
    source.run("lease", "revoke", f"{leases.pop():x}")
    source.run("role", "add", "reader")
    source.run("role", "grant-permission", "reader", "read", "key/", "--prefix")
    for user in (ROOT, READER):
        source.run("user", "add", user)
        name = user.partition(":")[0]
        source.run("user", "grant-role", name, name)
    source.run("auth", "enable")
    source.user = ROOT
    return compacted, leases


def all_keys(server, revision):
    return server.json("get", "", "--prefix", f"--rev={revision}")["kvs"]


def compare(directory, work):
    snapshot = work / "etcd.db"
    with etcd(directory, work) as source:
        compacted, leases = fill(source)
        last = source.revision()
        source.run("snapshot", "save", snapshot)
        with quorate(snapshot, work, "abc", "--keep-history", user=ROOT) as replicas:
            first = replicas[0]
            assert first.revision() == last
            for turn, revision in enumerate((compacted, compacted + 2, (compacted + last) // 2, last - 1, last)):
                keys = all_keys(source, revision)
                assert len(keys) > KEYS * 0.9 and all_keys(replicas[turn % 3], revision) == keys, f"keys at {revision}"
            assert len(keys) >= KEYS
            first.fails("compacted", "get", "compacted", f"--rev={compacted - 1}")

            for lease in leases:
                ours, theirs = (server.json("lease", "timetolive", f"{lease:x}", "--keys") for server in (first, source))
                assert (ours["granted-ttl"], sorted(ours["keys"])) == (theirs["granted-ttl"], sorted(theirs["keys"]))
            for arguments in (("user", "list"), ("user", "get", "reader"), ("role", "get", "reader")):
                assert first.run(*arguments) == source.run(*arguments), arguments
            for replica in replicas:
                assert replica.run("get", key(1), user=READER) == source.run("get", key(1))
            first.fails("permission denied", "put", key(1), "x", user=READER)
            first.fails("authentication failed", "get", key(1), user="root:wrong")
            Server(first.port).fails("user name is empty", "get", key(1))

            for server in (source, first):
                server.run("lease", "revoke", f"{leases[0]:x}")
                server.run("put", "after", "the move")
            events = source.events(compacted + 1, last + 2)
            assert len(events) > KEYS // 3 and replicas[1].events(compacted + 1, last + 2) == events
        final = all_keys(source, last + 2)

    # The snapshot lacks the last two writes, so a watcher that has seen them must read again.
    with quorate(snapshot, work, "e", user=ROOT) as (replica,):
        assert replica.revision() > last + 2 and all_keys(replica, 0) == keys
        replica.fails("compacted", "watch", "after", f"--rev={last + 3}")

    bump = ("--skip-hash-check", "--bump-revision=1000", "--mark-compacted")
    with quorate(work / "etcd/member/snap/db", work, "d", *bump, user=ROOT) as (replica,):
        assert replica.revision() == last + 1002 and all_keys(replica, 0) == final
        replica.fails("compacted", "watch", "after", f"--rev={last + 3}")
    print(f"{len(keys)} keys at 5 revisions, {len(events)} events, leases and users are the same")


def way_back(directory, work):
    """From etcd to Quorate and back, with writes in between."""
    with etcd(directory, work) as source:
        compacted, leases = fill(source)
        source.run("snapshot", "save", work / "etcd.db")
    with quorate(work / "etcd.db", work, "a", "--keep-history", user=ROOT) as (replica,):
        moved = replica.revision()
        replica.run("del", "key/2", "--prefix")
        replica.run("put", "large", "x" * 100_000)
        replica.run("lease", "revoke", f"{leases[0]:x}")
        replica.run("user", "add", "new:new-secret")
        replica.run("user", "grant-role", "new", "reader")
        replica.run("compact", compacted + 1)
        revisions = (compacted + 1, (compacted + moved) // 2, moved, moved + 1, moved + 3)
        keys = [all_keys(replica, revision) for revision in revisions]
        events = replica.events(compacted + 2, moved + 3)
        short = replica.json("lease", "grant", 20)["ID"]
        replica.run("put", "short", "lived", f"--lease={short:x}")
        replica.run("snapshot", "save", work / "backup.snap")
    assert timed([QUORATE, "snapshot", "export", work / "backup.snap", work / "back.db"])[0]["not_exported"] == []

    # This also runs bbolt's own consistency check.
    subprocess.run([f"{ETCD_BINS[0]}/etcdutl", "snapshot", "status", work / "back.db"], check=True, capture_output=True)
    (work / "back").mkdir()
    with etcd(directory, work / "back", work / "back.db", ROOT) as back:
        assert back.json("get", "short", f"--rev={moved + 4}")["kvs"][0]["lease"] == short
        for revision, want in zip(revisions, keys, strict=True):
            assert len(want) > KEYS * 0.8 and all_keys(back, revision) == want, f"keys at {revision}"
        back.fails("compacted", "get", "compacted", f"--rev={compacted}")
        assert [event for event in back.events(compacted + 2, moved + 3) if event["kv"]["mod_revision"] <= moved + 3] == events
        assert back.json("lease", "timetolive", f"{leases[1]:x}")["granted-ttl"] == 7200
        for user in (READER, "new:new-secret"):
            back.run("get", key(1), user=user)
            back.fails("permission denied", "put", key(1), "x", user=user)
        (expiry,) = back.events(moved + 5, moved + 5)
        assert (expiry["type"], expiry["kv"]["key"]) == (1, encode("short")), expiry
        # etcd changes the exported pages: it deletes from them, and copies them.
        back.run("compact", moved + 5, "--physical")
        back.run("defrag")
        assert all_keys(back, 0) == keys[-1]
    print(f"{len(keys[0])} keys at 5 revisions, {len(events)} events, leases and users are the same in etcd again")


def scale(directory, work):
    cpu_s = {"import": [], "export": []}
    with etcd(directory, work) as source:
        for start, end in ((0, KEYS), (KEYS, KEYS * SCALE)):
            source.put_all(range(start, end), "value")
            source.run("snapshot", "save", work / f"{end}.db")
    for count in (KEYS, KEYS * SCALE):
        cpu_s["import"].append(restore(work / f"{count}.db", work / str(count), "a", "a=127.0.0.1")[1])
        with quorate(work / f"{count}.db", work, [f"of-{count}"]) as (replica,):
            replica.run("snapshot", "save", work / f"{count}.snap")
        exported, seconds = timed([QUORATE, "snapshot", "export", work / f"{count}.snap", work / f"{count}-back.db"])
        assert exported["keys"] == count
        cpu_s["export"].append(seconds)
    for name, (small, large) in cpu_s.items():
        print(f"{name}: {small:.2f} s of CPU for {KEYS} keys, {large:.2f} s for {KEYS * SCALE}")
        growth = large / small / SCALE
        assert growth <= CPU_PER_KEY_GROWTH_MAX, f"the CPU time per key grew {growth:.1f} times"


def main():
    for check, directory in [*((compare, directory) for directory in ETCD_BINS), (way_back, ETCD_BINS[0]), (scale, ETCD_BINS[0])]:
        version = subprocess.check_output([f"{directory}/etcd", "--version"], text=True).splitlines()[0]
        print(f"{check.__name__}: {version}", flush=True)
        with tempfile.TemporaryDirectory() as work:
            check(directory, Path(work))


if __name__ == "__main__":
    main()
