"""A standalone Milvus on a shared directory moves between two hosts. Quorate is also its metadata store."""

import asyncio
import json
import os
import random
import shutil
import signal
import socket
import time
from pathlib import Path

from hosts import executes
from pair import CANDIDATES, QuoratePair
from pymilvus import Collection, CollectionSchema, DataType, FieldSchema, connections  # type: ignore

PORTS = {"proxy": 19530, "rootCoord": 53100, "queryCoord": 19531, "dataCoord": 13333, "queryNode": 21123, "dataNode": 21124, "indexNode": 21121}
# A replica on the same host has Milvus' usual port, 9091.
HEALTH_PORT = 9201
DIMENSION = 32
ROWS_PER_ROUND = 1000
RECOVERY_TIMEOUT = 240


class MilvusPair(QuoratePair):
    def __init__(self, directory: Path, binary: Path, installation: Path) -> None:
        super().__init__(directory, binary, "--check", f"curl -sf -o /dev/null 127.0.0.1:{HEALTH_PORT}/healthz")
        self.installation, self.configs, shared = installation, self.directory / "configs", self.directory / "shared"
        self.configs.mkdir()
        shutil.copy(installation / "glog.conf", self.configs)
        settings = {
            "etcd": {"endpoints": ",".join(f"{address}:2379" for address in self.hosts.addresses), "use": {"embed": False}},
            "mq": {"type": "rocksmq"},
            "rocksmq": {"path": f"{shared}/rocksmq"},
            "localStorage": {"path": str(shared)},
            # The new Milvus waits until the sessions of the old one have expired.
            "common": {"storageType": "local", "session": {"ttl": 15, "retryTimes": 30}},
            "quotaAndLimits": {"enabled": True},
            "log": {"level": "warn", "stdout": True},
        } | {component: {"ip": "127.0.0.1", "port": port} for component, port in PORTS.items()}
        (self.configs / "milvus.yaml").write_text(json.dumps(settings))

    def program(self, host: int) -> list[str]:
        libraries = f"LD_LIBRARY_PATH={self.installation}/lib"
        environment = [libraries, f"MILVUSCONF={self.configs}", f"METRICS_PORT={HEALTH_PORT}", "DEPLOY_MODE=STANDALONE"]
        return ["env", "-C", str(self.directory), *environment, str(self.installation / "bin/milvus"), "run", "standalone"]

    def running(self) -> list[tuple[int, int]]:
        """The host and PID of each Milvus."""
        milvus = str(self.installation / "bin/milvus")
        return [(host, pid) for host in CANDIDATES for pid in self.hosts.pids(host) if executes(pid, milvus)]

    def connect(self) -> None:
        """Waits until Milvus listens at the virtual IP, and makes a new connection to it."""
        deadline = time.monotonic() + RECOVERY_TIMEOUT
        while True:
            try:
                socket.create_connection((self.hosts.virtual_ip, PORTS["proxy"]), timeout=0.5).close()
                break
            except OSError:
                if time.monotonic() > deadline:
                    raise SystemExit(f"Milvus does not listen; the logs are in {self.directory}") from None
                time.sleep(0.1)
        connections.disconnect("default")
        connections.connect(host=self.hosts.virtual_ip, port=PORTS["proxy"], timeout=RECOVERY_TIMEOUT)


def vector(row: int) -> list[float]:
    source = random.Random(row)
    return [source.random() for _ in range(DIMENSION)]


def create_collection() -> None:
    fields = [FieldSchema("id", DataType.INT64, is_primary=True), FieldSchema("vector", DataType.FLOAT_VECTOR, dim=DIMENSION)]
    collection = Collection("rows", CollectionSchema(fields), consistency_level="Strong")
    collection.create_index("vector", {"index_type": "FLAT", "metric_type": "L2", "params": {}}, timeout=RECOVERY_TIMEOUT)


def insert(rows: range) -> None:
    """Flushes only the first half, so that the second has to come from the message queue in the shared directory."""
    collection = Collection("rows")
    first, second = rows[: len(rows) // 2], rows[len(rows) // 2 :]
    collection.insert([list(first), list(map(vector, first))], timeout=RECOVERY_TIMEOUT)
    collection.flush(timeout=RECOVERY_TIMEOUT)
    collection.insert([list(second), list(map(vector, second))], timeout=RECOVERY_TIMEOUT)


def finds_every_row(count: int) -> bool:
    collection = Collection("rows")
    collection.load(timeout=RECOVERY_TIMEOUT)
    found = collection.query("id >= 0", limit=2 * count, timeout=RECOVERY_TIMEOUT)
    samples = [0, count // 2, count - 1]
    hits = collection.search(list(map(vector, samples)), "vector", {"metric_type": "L2"}, limit=1, timeout=RECOVERY_TIMEOUT)
    return sorted(row["id"] for row in found) == list(range(count)) and [hit.ids[0] for hit in hits] == samples


async def move(binary: Path, directory: Path, installation: Path) -> bool:
    pair = MilvusPair(directory, binary, installation)
    await pair.restore()
    pair.connect()
    create_collection()
    passed, count = True, 0
    for fault in ("crash", "power-off"):
        insert(range(count, count := count + ROWS_PER_ROUND))
        passed &= finds_every_row(count)
        [(host, pid)] = pair.running()
        began = time.monotonic()
        if fault == "crash":
            os.kill(pid, signal.SIGKILL)
        else:
            pair.hosts.power_off(host)
        while (host, pid) in pair.running():
            await asyncio.sleep(0.05)
        pair.connect()
        found = finds_every_row(count)
        seconds = round(time.monotonic() - began, 1)
        moved = [successor for successor, _ in pair.running()] == [1 - host]
        print(json.dumps({"program": "milvus", "fault": fault, "moved": moved, "rows": count, "found": found, "seconds": seconds}), flush=True)
        passed &= moved and found
        pair.hosts.reconnect(host)
        await pair.restore()
    return passed
