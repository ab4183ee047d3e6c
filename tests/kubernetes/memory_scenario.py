"""Churn in pods with a memory limit of 512 MiB. `tests/kubernetes/memory` runs it."""

import itertools
import os
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import grpc
from release import Release

from clients import rpc, services

MIB = 1 << 20
# Each round uses another size class of the allocator, and leaves one key in 32 behind.
SIZES = (22000, 5900, 45000, 7900, 15000, 3900, 110000, 11000, 30000, 1900, 70000, 9500, 230000, 2900, 18000, 700000)
ROUND_BYTES = 50 * MIB
KEPT_ROUNDS = 12
BYTES_PER_S = 4 * MIB
LEASES = 200
TIMEOUT_S = 60


class Churn:
    """Stays below the default quota, so any rejected write is a false alarm and fails the scenario."""

    def __init__(self, namespace):
        self.namespace = namespace
        channel = grpc.insecure_channel(f"{namespace.pods['quorate-0'].ip}:2379")
        self.kv, self.leases = services.KVStub(channel), services.LeaseStub(channel)
        self.maintenance = services.MaintenanceStub(channel)
        self.kept = {}
        self.peak_mib = 0

    def fill(self, number):
        size = SIZES[number % len(SIZES)]
        grants = [self.leases.LeaseGrant.future(rpc.LeaseGrantRequest(TTL=180), TIMEOUT_S) for _ in range(LEASES)]
        leases = [grant.result().ID for grant in grants]
        value, count, batch = os.urandom(size), ROUND_BYTES // (size + 400), min(128, 900_000 // size)

        def put(n):
            key, lease = (f"temp/{n}", leases[n % LEASES]) if n % 32 else (f"kept/{number}/{n}", 0)
            return rpc.RequestOp(request_put=rpc.PutRequest(key=key.encode(), value=value, lease=lease))

        for first in range(0, count, batch):
            next_at = time.monotonic() + batch * size / BYTES_PER_S
            self.kv.Txn(rpc.TxnRequest(success=map(put, range(first, min(first + batch, count)))), TIMEOUT_S)
            time.sleep(max(0, next_at - time.monotonic()))
        self.kept[number] = [value] * len(range(0, count, 32))

    def clear(self, number):
        if values := self.kept.pop(number - KEPT_ROUNDS, None):
            old = prefix(f"kept/{number - KEPT_ROUNDS}/")
            intact = [kv.value for kv in self.kv.Range(rpc.RangeRequest(**old), TIMEOUT_S).kvs] == values
            assert intact, "the kept keys have changed"
            self.kv.DeleteRange(rpc.DeleteRangeRequest(**old), TIMEOUT_S)
        revision = self.kv.DeleteRange(rpc.DeleteRangeRequest(**prefix("temp/")), TIMEOUT_S).header.revision
        self.kv.Compact(rpc.CompactionRequest(revision=revision), TIMEOUT_S)

    def back_up(self):
        """Reads slowly, so that the backup holds a full state through the next round."""
        for chunk in self.maintenance.Snapshot(rpc.SnapshotRequest(), 5 * TIMEOUT_S):
            time.sleep(len(chunk.blob) / (2 * BYTES_PER_S))

    def measure(self, number):
        resident = {}
        for name, pod in sorted(self.namespace.pods.items()):
            assert not pod.restarts, f"{name} has restarted"
            if pod.ip:
                with urllib.request.urlopen(f"http://{pod.ip}:2379/metrics", timeout=TIMEOUT_S) as metrics:
                    [line] = [line for line in metrics if line.startswith(b"process_resident_memory_bytes")]
                resident[name] = int(float(line.split()[1])) // MIB
        self.peak_mib = max(self.peak_mib, *resident.values())
        self.namespace.log(f"round {number}: resident MiB {resident}")


def prefix(text):
    return {"key": text.encode(), "range_end": text.encode() + b"\xff"}


def assert_no_kill(namespace):
    for pod in namespace.get("pods", "--selector=statefulset.kubernetes.io/pod-name")["items"]:
        for container in pod["status"].get("containerStatuses", []):
            ended = container["lastState"].get("terminated") or container["state"].get("terminated")
            assert not ended or ended["reason"] == "Completed", f"{pod['metadata']['name']}: {ended['reason']}"


def memory(namespace):
    """In each cycle of rounds, one pod stops with a full state, and later installs a full snapshot beside it."""
    Release(namespace).install("resources.limits.memory=512Mi", "resources.requests.cpu=500m", "settings.profile=region", "openClientPort=true")
    churn, backups, catch_ups = Churn(namespace), [], 0
    end = time.monotonic() + int(os.environ.get("QUORATE_MEMORY_SECONDS", "900"))
    try:
        with ThreadPoolExecutor(1) as pool:
            for number in itertools.count():
                churn.fill(number)
                churn.measure(number)
                step = number % 20
                if step == 2:
                    namespace.take_down("quorate-2")
                elif step == 7:
                    namespace.bring_back("quorate-2")
                    namespace.wait_ready(3)
                    assert b"installing a snapshot" in namespace.kubectl("logs", "quorate-2")
                    catch_ups += 1
                if number % 3 == 0:
                    backups.append(pool.submit(churn.back_up))
                churn.clear(number)
                if step >= 7 and time.monotonic() >= end:
                    break
        for backup in backups:
            backup.result()
    finally:
        # The kubelet reports a kill a little later.
        time.sleep(5)
        assert_no_kill(namespace)
    namespace.notes.append(
        f"{number + 1} rounds, {len(backups)} backups, {catch_ups} catch-ups, at most {churn.peak_mib} MiB resident after a round"
    )
