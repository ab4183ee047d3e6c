"""The failover drill: one fault after another, under steady inserts, flushes and exact searches."""

import signal
import time

import numpy as np
from admin import Admin
from checks import Search, check_each_row_once, check_exact
from probe import Probe
from pymilvus import Collection, CollectionSchema, DataType, FieldSchema, connections

from vector_db.local import HOST

NAME = "test_collection"
DIMENSION = 128
INDEX = {"index_type": "IVF_FLAT", "metric_type": "L2", "params": {"nlist": 128}}
# Probing every list of an IVF_FLAT index is exact.
EXACT = {"metric_type": "L2", "params": {"nprobe": 128}}
BATCH_ROWS = 40
TIMEOUT = 120
OUTAGE_LIMIT = 5


class Workload:
    def __init__(self, rows, name=NAME, shards=2):
        fields = [
            FieldSchema("id", DataType.INT64, is_primary=True),
            FieldSchema("embedding", DataType.FLOAT_VECTOR, dim=DIMENSION),
        ]
        self.collection = Collection(name, CollectionSchema(fields), num_shards=shards)
        self.random = np.random.default_rng(1)
        self.vectors = self.random.random((rows + 300_000, DIMENSION), np.float32)
        self.sent = self.acknowledged = 0
        self.searches = []
        while self.acknowledged < rows:
            self.insert(self.acknowledged, self.acknowledged + 2000)
        self.collection.flush(timeout=TIMEOUT)
        self.collection.create_index("embedding", INDEX, timeout=TIMEOUT)

    def insert(self, start, end):
        self.sent = end
        self.collection.insert([list(range(start, end)), self.vectors[start:end].tolist()], timeout=TIMEOUT)
        self.acknowledged = end

    def insert_batch(self, _):
        # Repeats rows, as a retry after a lost response does. Repeating all of them would hide a lost batch.
        self.insert(self.acknowledged - BATCH_ROWS // 4, self.acknowledged + BATCH_ROWS)

    def search(self, queries, limit, parameters=EXACT):
        acknowledged = self.acknowledged
        result = self.collection.search(queries.tolist(), "embedding", parameters, limit, timeout=TIMEOUT)
        hits = [list(zip(each.ids, each.distances, strict=True)) for each in result]
        return Search(queries, limit, hits, acknowledged, self.sent)

    def search_new_and_old_rows(self, _):
        """A row is its own nearest neighbour: this looks for the newest of each shard, a recent and an old one."""
        back = [1, 2, self.random.integers(1, 3000), self.random.integers(1, self.acknowledged)]
        self.searches.append(self.search(self.vectors[self.acknowledged - np.array(back)], 50))


class Faults:
    """Each fault ends with all processes running again."""

    def __init__(self, cluster, workload):
        self.cluster, self.workload, self.admin = cluster, workload, Admin(cluster)
        self.collection = workload.collection
        self.probes = {}

    def served(self):
        """Waits until each probe has started and finished further calls."""
        wanted = {probe: len(probe.successes) + 5 for probe in self.probes.values()}

        def reached():
            assert not [failure for probe in wanted for failure in probe.failures]
            return all(len(probe.successes) >= count for probe, count in wanted.items())

        self.cluster.wait_for("inserts and searches", reached)

    def kill(self, name):
        # The process stays down until service has resumed, so only a takeover can end the outage.
        self.cluster.kill(name)
        self.served()
        self.cluster.start(name)

    def freeze(self, name):
        """The worker loses its session, and then continues beside its successor."""
        process = self.cluster.processes[name]
        process.send_signal(signal.SIGSTOP)
        self.served()
        self.cluster.wait_for("the session to end", lambda: name not in self.admin.sessions())
        process.send_signal(signal.SIGCONT)
        self.cluster.wait_for("a new session", lambda: name in self.admin.sessions())

    def data_node(self):
        return self.cluster.wait_for("a data node", lambda: self.admin.channels(NAME)[0].worker_name)

    def query_node(self):
        return self.cluster.wait_for("a shard leader", lambda: self.admin.shard_leaders(NAME))[0]

    def kill_leader(self):
        sessions = self.admin.sessions()
        self.kill(self.admin.leader())
        assert len(sessions) == 8 and self.admin.sessions() == sessions, "a session did not survive"

    def kill_query_node(self):
        self.kill(self.query_node())

    def kill_data_node(self):
        """Kills it while shard 0, which has the even ids, has acknowledged rows that are in no segment file."""

        def frozen_with_unsaved_rows():
            name = self.data_node()
            self.cluster.processes[name].send_signal(signal.SIGSTOP)
            saved = sum(segment.rows for segment in self.admin.segments(NAME) if segment.shard == 0)
            if saved < self.workload.acknowledged // 2:
                return name
            self.cluster.processes[name].send_signal(signal.SIGCONT)
            return None

        self.kill(self.cluster.wait_for("unsaved rows", frozen_with_unsaved_rows))

    def kill_index_node(self):
        """Rebuilds the index. The node is frozen first, so that it certainly dies with a task."""
        self.collection.drop_index(timeout=TIMEOUT)
        self.cluster.wait_for("idle index nodes", lambda: not self.admin.assignment_counts()["index-1"])
        self.cluster.processes["index-1"].send_signal(signal.SIGSTOP)
        self.collection.create_index("embedding", INDEX, sync=False, timeout=TIMEOUT)
        self.cluster.wait_for("an index task", lambda: self.admin.assignment_counts()["index-1"])
        self.cluster.kill("index-1")
        self.collection.create_index("embedding", INDEX, timeout=TIMEOUT)
        self.cluster.start("index-1")

    def kill_proxies(self):
        """The client has one connection. It is at the second proxy, at the latest, once the first has died."""
        self.kill("proxy-1")
        self.kill("proxy-2")

    def freeze_data_node(self):
        self.freeze(self.data_node())

    def freeze_query_node(self):
        self.freeze(self.query_node())

    def drain_nodes(self):
        for name in self.query_node(), self.data_node():
            self.cluster.processes[name].terminate()
            assert self.cluster.processes[name].wait(TIMEOUT) == 0
            self.cluster.start(name)


def test_drill(cluster, request):
    full = request.config.getoption("full")
    connections.connect(host=HOST, port=cluster.port)
    workload = Workload(rows=100_000 if full else 6000)
    collection = Collection(NAME)
    collection.load(timeout=TIMEOUT)
    for id_ in range(100):
        search = workload.search(workload.vectors[id_ : id_ + 1], 10, {"metric_type": "L2", "params": {"nprobe": 10}})
        assert len(search.hits[0]) == 10 and search.hits[0][0][0] == id_

    faults = Faults(cluster, workload)
    steps = ["kill_leader", "kill_query_node", "kill_data_node", "kill_index_node", "kill_proxies"]
    if full:
        steps += ["drain_nodes", "freeze_data_node", "freeze_query_node"]
    faults.probes = {
        "insert": Probe(workload.insert_batch, 0.1),
        "search": Probe(workload.search_new_and_old_rows, 0.1),
    }
    flushes = Probe(lambda _: collection.flush(timeout=TIMEOUT), 1)
    outages = {}
    try:
        faults.served()
        for step in steps:
            start = time.monotonic()
            getattr(faults, step)()
            end = time.monotonic()
            faults.served()
            outages[step] = {kind: probe.longest_gap(start, end) for kind, probe in faults.probes.items()}
            print(f"{step}: longest gap", ", ".join(f"{kind} {gap:.2f} s" for kind, gap in outages[step].items()))
        cluster.wait_for("a compaction", lambda: any(each.compacted_from for each in faults.admin.segments(NAME)))
        faults.served()
    finally:
        for probe in (*faults.probes.values(), flushes):
            probe.stop()
    assert not [failure for probe in (*faults.probes.values(), flushes) for failure in probe.failures]

    rows = workload.acknowledged
    (everything,) = workload.search(workload.vectors[:1], rows + 1000).hits
    check_each_row_once([id_ for id_, _ in everything], rows)
    collection.flush(timeout=TIMEOUT)
    cluster.wait_for("exactly the recorded files", lambda: faults.admin.has_only_recorded_files(NAME))
    ids, vectors = faults.admin.stored_rows(NAME)
    check_each_row_once(ids, rows)
    assert (vectors == workload.vectors[ids]).all()
    assert collection.num_entities == rows
    workload.searches.append(workload.search(workload.random.random((100, DIMENSION), np.float32), 10))
    check_exact(workload.searches, workload.vectors[:rows])
    print(f"{rows} rows are there exactly once, and {len(workload.searches)} searches equal brute force")
    if full:
        assert not {
            step: gaps for step, gaps in outages.items() if "freeze" not in step and max(gaps.values()) > OUTAGE_LIMIT
        }
