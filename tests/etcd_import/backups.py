"""Runs etcd's backup job against Quorate, and restores the file into etcd and into Quorate.

    backups.py QUORATE ETCD_BIN

The state has ten times QUORATE_IMPORT_KEYS keys, by default a million.
"""

import contextlib
import hashlib
import http.client
import json
import shlex
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from check import (
    BATCH,
    ETCD_BINS,
    KEYS,
    QUORATE,
    SCALE,
    TIMEOUT_S,
    Server,
    etcd,
    started,
    timed,
)

sys.path.append(str(Path(__file__).resolve().parents[1] / "launcher"))
from launcher import Cluster, on_loopback

COUNT = KEYS * SCALE
# A save sorts 16 bytes per key in a growing array, and has a few buffers. The file has over 200 bytes per key.
SAVE_BYTES_MAX = 16 * 2**20 + 48 * COUNT


def etcdutl(*arguments):
    result = subprocess.run([f"{ETCD_BINS[0]}/etcdutl", "snapshot", *arguments], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    return result.stdout


def inspect(file, *flags):
    return timed([QUORATE, "snapshot", "inspect", file, *flags])[0]


def contents(server):
    """A hash of all keys, with their values, revisions and leases."""
    digest, count = hashlib.sha256(), 0
    for digit in "0123456789abcdef":
        rows = server.json("get", f"key/{digit}", "--prefix").get("kvs", [])
        digest.update(json.dumps(rows).encode())
        count += len(rows)
    return count, digest.hexdigest()


class Member(Server):
    def __init__(self, cluster, name):
        super().__init__(cluster.members[name].client_port)
        self.cluster, self.name, self.directory, self.peer = cluster, name, cluster.directory / name, cluster.members[name].peer_url
        self.flags = [f"--name={name}", f"--data-dir={self.directory}", f"--initial-advertise-peer-urls={self.peer}"]

    @property
    def process(self):
        return self.cluster.processes[self.name]

    def databases(self, *arguments):
        return subprocess.check_output([QUORATE, "catalog", "database", *arguments, f"--seeds=127.0.0.1:{self.port}"], text=True)

    def rejection(self):
        result = subprocess.run(self.cluster.command(self.name), capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        assert result.returncode == 1, result
        return result.stderr.splitlines()[-1]

    def run_printed_command(self):
        command = shlex.split(self.rejection().split("`")[1])
        result = subprocess.run([QUORATE, *command[1:]], capture_output=True, text=True, check=False)
        assert result.returncode == 0 and "only in the original file" in result.stderr, result

    def memory(self, field):
        return int(Path(f"/proc/{self.process.pid}/status").read_text().split(f"{field}:")[1].split()[0]) * 1024


def members(work, *names):
    """Replicas with etcd's flags. As in etcd's guide to restores, these do not list the other members."""
    cluster = Cluster([QUORATE, "etcd"], on_loopback(names), work, max_txn_ops=BATCH, initial_cluster=None, advertise_client_urls=None)
    return [Member(cluster, name) for name in names]


@contextlib.contextmanager
def stalled_download(server):
    """Waits until the replica accepts a download, which it does only if earlier ones have freed their permits."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", server.port, timeout=TIMEOUT_S)) as connection:
            connection.request("POST", "/v3/maintenance/snapshot", "{}")
            with connection.getresponse() as response:
                start = response.read(1000)
                if b"too many requests" not in start:
                    assert b"blob" in start, start
                    yield
                    return
        assert time.monotonic() < deadline, "an interrupted download has kept its permit"
        time.sleep(0.2)


def save(work, file):
    (source,) = members(work, "source")
    with started(source.cluster):
        source.run("snapshot", "save", work / "empty.db")
        etcdutl("status", work / "empty.db")
        source.databases("create", "shop")
        source.put_all(range(COUNT), "first")
        source.run("compact", source.revision(), "--physical")
        source.put_all(range(0, COUNT, 10), "second", source.json("lease", "grant", 9000)["ID"])

        # This resets the peak to the current size.
        Path(f"/proc/{source.process.pid}/clear_refs").write_text("5")
        before, began = source.memory("VmRSS"), time.monotonic()
        source.run("snapshot", "save", file)
        growth = source.memory("VmHWM") - before
        print(f"saved {file.stat().st_size / 1e6:.0f} MB in {time.monotonic() - began:.1f} s; "
              f"the replica grew from {before / 1e6:.0f} MB by {growth / 1e6:.0f} MB")
        assert growth <= SAVE_BYTES_MAX
        status = json.loads(etcdutl("status", file, "--write-out=json"))
        assert status["revision"] == source.revision() and status["totalKey"] >= COUNT, status
        want = contents(source)
        assert want[0] == COUNT

        for _ in range(2):
            with stalled_download(source):
                source.run("put", "during", "a download")
        with stalled_download(source):
            source.process.terminate()
            assert source.process.wait(TIMEOUT_S) == 0
    return want


def into_quorate(work, file, want):
    (member,) = members(work, "restored")
    timed([QUORATE, "snapshot", "restore", file, *member.flags, f"--initial-cluster=restored={member.peer}"])
    with started(member.cluster):
        assert contents(member) == want and "shop" in member.databases("list")


def through_etcd(work, file, want):
    with etcd(ETCD_BINS[0], work, file) as server:
        assert contents(server) == want
        # A new role changes neither the keys nor the revision.
        server.run("role", "add", "later")
        server.run("snapshot", "save", work / "again.db")
        server.run("put", "written", "in etcd")
        server.run("defrag")
    for later, keys in ((inspect(work / "again.db"), COUNT), (inspect(work / "etcd/member/snap/db", "--skip-hash-check"), COUNT + 1)):
        assert (later["source"], later["roles"], later["keys"]) == ("etcd", 1, keys), later
    assert (work / "again.db").stat().st_size < file.stat().st_size - inspect(file)["bytes"] / 2, "etcd has kept the backup"


def take_over(work, file, want):
    cluster = members(work, "a", "b", "c")
    listed = ",".join(f"{member.name}={member.peer}" for member in cluster)

    def etcd_files(directory):
        return {path.relative_to(directory): hashlib.sha256(path.read_bytes()).digest() for path in directory.glob("*/*")}

    before = []
    for member in cluster:
        etcdutl("restore", file, *member.flags, f"--initial-cluster={listed}", "--bump-revision=1000000", "--mark-compacted")
        before.append(etcd_files(member.directory / "member"))
        member.run_printed_command()
    with started(cluster[0].cluster):
        cluster[0].run("put", "one", "cluster")
        assert all("cluster" in member.run("get", "one") for member in cluster)
        assert contents(cluster[1]) == want and cluster[2].revision() > 1_000_000
    assert all(before) and before == [etcd_files(member.directory / "member.before-quorate") for member in cluster]


def replace_only_member(work, file, want):
    """A runbook that swaps etcd's subdirectory must not leave the replica on its earlier data."""
    (member,) = members(work, "source")
    etcdutl("restore", file, f"--data-dir={work}/staged")
    (member.directory / "member").unlink()
    (work / "staged/member").rename(member.directory / "member")
    assert "move everything else out" in member.rejection()
    member.directory.rename(work / "earlier")
    member.directory.mkdir()
    (work / "earlier/member").rename(member.directory / "member")
    member.run_printed_command()
    with started(member.cluster):
        assert contents(member) == want and member.run("get", "during") == ""


def main():
    with tempfile.TemporaryDirectory() as directory:
        work = Path(directory)
        want = save(work, work / "saved.db")
        for check in (into_quorate, through_etcd, take_over, replace_only_member):
            check(work, work / "saved.db", want)
            print(f"{check.__name__}: {COUNT} keys are the same", flush=True)


if __name__ == "__main__":
    main()
