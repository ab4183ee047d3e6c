"""Checked writes, and a probe of every pod that would notice a second cluster."""

import itertools
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass

from clients import Access, CallFailed, Etcdctl, GrpcClient

# Written before any fault, so a replica that serves a read without it belongs to another cluster.
MARKER = "marker"
PREFIX = "writes/"
# The TTL of a session in recent releases of Milvus.
SESSION_TTL_S = 15


@dataclass(frozen=True)
class Write:
    key: str
    start: float
    end: float
    revision: int | None
    error: str | None


@dataclass(frozen=True)
class Sighting:
    """A linearizable read that one pod served."""

    pod: str
    start: float
    end: float
    cluster: int
    has_marker: bool


class Workload:
    """Writes for as long as it is entered, and checks all at the end. By default it is the operator, and etcdctl dials the pods' names."""

    def __init__(self, namespace, access=None, etcdctl=None):
        self.namespace = namespace
        self.access = access or Access.built_in(namespace)
        self.writes = []
        self._sightings = []
        # The start and end of each restore or recovery.
        self._losable = []
        self._stop = threading.Event()
        self._threads = ThreadPoolExecutor(max_workers=16)
        self._tasks = []
        service = f"quorate.{namespace.name}.svc"
        self._service = GrpcClient(f"{service}.cluster.local", service, self.access)
        self.etcdctl = etcdctl or Etcdctl(namespace.pod_addresses(), self.access)
        # Each client with its pause between writes.
        self._writers = {"service": (self._service, 0.05), "etcdctl": (self.etcdctl, 1)}
        self._session_clients = {"etcdctl": self.etcdctl}

    def add_proxy(self, name, port):
        """Adds a writer and a session behind a proxy on the node. Call it before entering."""
        self._writers[name] = (GrpcClient("127.0.0.1", None, self.access, port), 0.05)
        self._session_clients[name] = Etcdctl([f"127.0.0.1:{port}"], self.access)

    def __enter__(self):
        # DNS may still cache that the new pods' names do not exist.
        self.namespace.wait_for_dns()
        self._service.put(MARKER)
        self._tasks = [
            *(self._threads.submit(self._write, name, *writer) for name, writer in self._writers.items()),
            *(self._threads.submit(self._probe, f"quorate-{n}") for n in range(5)),
        ]
        return self

    def __exit__(self, error, *_):
        try:
            if not error:
                self.check()
        finally:
            self._stop.set()
            for task in self._tasks:
                task.result()
        self.namespace.notes.append(self._summary())

    def wait_for_writes(self):
        """Waits until each client has had a new write acknowledged."""
        now = time.monotonic()

        def writers():
            return {write.key.split("/")[1] for write in self.writes if write.start > now and write.revision}

        self.namespace.wait("all clients write", lambda: writers() == set(self._writers))

    def start_session(self, etcdctl, ttl_s=SESSION_TTL_S):
        """Grants a lease. Returns the process that keeps it alive, which exits when it has lost the lease."""
        lease = etcdctl.call("lease", "grant", str(ttl_s))["ID"]
        return self.namespace.start(
            *etcdctl.command, "lease", "keep-alive", f"{lease:x}", stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )

    @contextmanager
    def no_failed_call(self):
        """No write that starts in this block may fail, and a session that is kept alive throughout must survive it."""
        sessions = {name: self.start_session(client) for name, client in self._session_clients.items()}
        start = time.monotonic()
        yield
        # A client has one call in flight, so every call of the block has ended after this.
        self.wait_for_writes()
        failed = [write for write in self.writes if write.start > start and write.error]
        assert not failed, f"{len(failed)} calls failed, first {failed[0].key}: {failed[0].error}"
        for name, session in sessions.items():
            assert session.poll() is None, f"the client {name} lost its session"
            session.kill()

    @contextmanager
    def new_cluster(self):
        """A restore or a recovery in this block replaces the cluster. It may lose the writes of the block, and no others."""
        start = self.check()
        yield
        self._losable.append((start, time.monotonic()))

    def check(self):
        """Checks that every pod has every acknowledged write, applied once. Returns the time up to which that holds."""
        self.wait_for_writes()
        now = time.monotonic()
        acknowledged = [
            write
            for write in self.writes
            if write.revision and not any(start <= write.end and write.start <= end for start, end in self._losable)
        ]
        for name in self.namespace.pods:
            stored = self.read(name, PREFIX)
            lost = [write.key for write in acknowledged if stored.get(write.key) != (write.revision, 1)]
            assert not lost, f"{name} lacks or has changed {len(lost)} of {len(acknowledged)} writes, first {lost[0]}"
        self.namespace.wait("a pod serves a probe", lambda: self._sightings[-1:] and self._sightings[-1].start > now)
        self.check_one_cluster()
        return now

    def read(self, name, prefix, access=None):
        """Reads from one pod. Returns the revision and version of each key."""
        client = GrpcClient(self.namespace.pods[name].ip, self.namespace.host(name), access or self.access)
        with client.channel:
            return client.read(prefix)[1]

    def check_one_cluster(self):
        """No pod has served an empty state, and no cluster has served beside another."""
        sightings = sorted(self._sightings, key=lambda sighting: sighting.end)
        empty = sorted({sighting.pod for sighting in sightings if not sighting.has_marker})
        assert not empty, f"a second, empty cluster served reads at {empty}"
        first = {}
        for sighting in sightings:
            first.setdefault(sighting.cluster, sighting.end)
        assert len(first) <= 1 + len(self._losable), f"{len(first)} clusters served reads"
        for old, new in itertools.pairwise(first):
            late = {sighting.pod for sighting in sightings if sighting.cluster == old and sighting.start > first[new]}
            assert not late, f"the old cluster still served reads at {sorted(late)}"

    def _summary(self):
        failed = sum(write.error is not None for write in self.writes)
        slowest = max(write.end - write.start for write in self.writes)
        return f"{len(self.writes) - failed} writes acknowledged, {failed} failed, slowest call {slowest:.1f} s"

    def _write(self, name, client, pause):
        for number in itertools.count():
            key, start, revision, error = f"{PREFIX}{name}/{number}", time.monotonic(), None, None
            try:
                revision = client.put(key)
            except CallFailed as failure:
                error = str(failure)
            self.writes.append(Write(key, start, time.monotonic(), revision, error))
            if error or time.monotonic() - start > 1:
                self.namespace.log(f"{key} took {time.monotonic() - start:.1f} s: {error or 'acknowledged'}")
            if self._stop.wait(1 if error else pause):
                return

    def _probe(self, name):
        """Dials the pod's address, so that neither DNS nor readiness hides it."""
        client, ip = None, None
        while not self._stop.wait(0.5):
            pod = self.namespace.pods.get(name)
            if not pod or not pod.ip:
                continue
            if pod.ip != ip:
                client, ip = GrpcClient(pod.ip, self.namespace.host(name), self.access), pod.ip
            start = time.monotonic()
            try:
                cluster, keys = client.read(MARKER, timeout=2)
            except CallFailed:
                continue
            self._sightings.append(Sighting(name, start, time.monotonic(), cluster, MARKER in keys))
