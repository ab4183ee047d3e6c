"""Runs the swap under a Milvus cluster. Usage, as root, with the Python of benches/milvus: under_milvus.py QUORATE ETCD ETCDCTL MILVUS"""

import sys
import time
from pathlib import Path

from hosts import CHECKS, STEPS, Hosts, isolate, until

sys.path.append(str(Path(__file__).resolve().parents[2] / "benches/milvus"))
import probes
from milvus import Milvus

SESSION_TTL = 30


class Store(Hosts):
    def clients(self):
        return [endpoint.removeprefix("http://") for endpoint in self.endpoints]

    def get(self, prefix):
        lines = self.etcdctl("get", "--prefix", prefix).stdout.decode().splitlines()
        return dict(zip(lines[::2], lines[1::2], strict=True))


isolate()
with Store(*sys.argv[1:4]) as store:
    milvus = Milvus(sys.argv[4], store.directory, store, SESSION_TTL)
    milvus.start()
    collection = probes.collection(probes.connect("swap"), "before")
    running = probes.Probes("before", ddl=True)
    try:
        until("every kind of call works", lambda: running.quiet(3))
        store.run(CHECKS)
        sessions, began = store.get("by-dev/meta/session/"), time.monotonic()
        store.run(*STEPS)
        time.sleep(SESSION_TTL + 5)
        assert not milvus.fell(), milvus.fell()
        until("every kind of call works again", lambda: running.quiet(3))
        print("longest gaps in seconds:", running.gaps(began, time.monotonic()))
    finally:
        running.stop()
    assert store.get("by-dev/meta/session/") == sessions
    assert len(collection.query(f"id < {probes.ROWS}", timeout=30)) == probes.ROWS
    probes.smoke("swap", "after")
    milvus.stop()
