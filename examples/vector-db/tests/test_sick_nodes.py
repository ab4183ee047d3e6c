"""A broken node of each kind joins and is repaired, under steady inserts, flushes and exact searches."""

import contextlib
import select
import socket
import socketserver
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest
from checks import check_each_row_once, check_exact
from probe import Probe
from pymilvus import connections, utility
from test_drill import INDEX, TIMEOUT, Faults, Workload

from vector_db.local import HOST, free_ports

BROKEN = {"data-3", "index-3", "query-3"}


def start_node(cluster, name, flag, *options, delay=0):
    command = [sys.executable, Path(__file__).with_name("hanging_worker.py"), flag, str(delay), "worker"]
    command += [name.split("-")[0], "--name", name, "--ttl", "120", *options]
    with (cluster.directory / f"{name}.log").open("wb") as log:
        cluster.processes[name] = subprocess.Popen(command, stdout=log, stderr=log)


def log_of(cluster, name):
    return (cluster.directory / f"{name}.log").read_text()


def holds_work(cluster, name):
    return any(assignment["state"] == "held" for assignment in cluster.quorate("workers", "describe", name))


@contextlib.contextmanager
def forwarding(port, address):
    class Forwarder(socketserver.BaseRequestHandler):
        def handle(self):
            with contextlib.suppress(ConnectionError), socket.create_connection(address.split(":")) as target:
                other = {self.request: target, target: self.request}
                while data := (ready := select.select(list(other), [], [])[0][0]).recv(65536):
                    other[ready].sendall(data)

    with socketserver.ThreadingTCPServer((HOST, port), Forwarder) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever).start()
        try:
            yield
        finally:
            server.shutdown()


def start_broken_nodes(cluster, fault, directory):
    """Returns the function that repairs them, without a restart."""
    mount, flag = directory / "mount", directory / "hangs"
    if fault == "hangs":
        flag.touch()
        mount.symlink_to(cluster.storage)
    else:
        (directory / "empty").mkdir()
        mount.symlink_to(directory / "empty")
    for name in BROKEN:
        start_node(cluster, name, flag, "--seeds", cluster.seeds, "--storage", mount)

    def repair():
        flag.unlink(missing_ok=True)
        (directory / "repaired").symlink_to(cluster.storage)
        (directory / "repaired").replace(mount)

    return repair


@pytest.mark.parametrize("fault", ["unmounted", "hangs"])
def test_broken_nodes_join_and_are_repaired(cluster, request, tmp_path, monkeypatch, fault):
    if fault == "hangs" and not request.config.getoption("full"):
        pytest.skip("waits for the deadlines of hung assignments")
    monkeypatch.setattr("vector_db.local.WAIT_SECONDS", 300)
    connections.connect(host=HOST, port=cluster.port)
    workload = Workload(rows=8000, name=fault, shards=4)
    collection, faults = workload.collection, Faults(cluster, workload)
    collection.load(timeout=TIMEOUT)

    def rebuild_index(_):
        collection.drop_index(timeout=TIMEOUT)
        collection.create_index("embedding", INDEX, timeout=TIMEOUT)

    def sick():
        return {worker["name"]: worker["sick"] for worker in cluster.quorate("workers", "list") if "sick" in worker}

    def has_recovered():
        return not sick() and holds_work(cluster, "data-3") and holds_work(cluster, "query-3")

    faults.probes = {
        "insert": Probe(workload.insert_batch, 0.2),
        "search": Probe(workload.search_new_and_old_rows, 0.2),
    }
    period = 20 if fault == "hangs" else 5
    flushes = Probe(lambda _: collection.flush(timeout=TIMEOUT), period)
    probes = [*faults.probes.values(), flushes, Probe(rebuild_index, period)]
    try:
        faults.served()
        start = time.monotonic()
        repair = start_broken_nodes(cluster, fault, tmp_path)
        found = cluster.wait_for("sick nodes", lambda: (now := sick()).keys() >= BROKEN and now)
        assert found.keys() <= BROKEN, "a healthy node is blamed"
        for first, *_ in found.values():
            assert first["fault"] == "hung" if fault == "hangs" else "FileNotFoundError" in first["why"]
        faults.served()
        repaired = time.monotonic()
        repair()
        cluster.wait_for("their recovery", has_recovered)
        end = time.monotonic()
        faults.served()
        gaps = ", ".join(f"{kind} {probe.longest_gap(start, end):.2f} s" for kind, probe in faults.probes.items())
        print(f"{fault}: sick after {repaired - start:.0f} s, back after {end - repaired:.0f} s; longest gap {gaps}")
    finally:
        for probe in probes:
            probe.stop()
        for name in BROKEN & cluster.processes.keys():
            cluster.kill(name)
    assert not [failure for probe in probes for failure in probe.failures]
    assert not cluster.quorate("workers", "retry", "--dry-run"), "sound work is set aside"

    rows = workload.acknowledged
    check_exact(workload.searches, workload.vectors[:rows])
    collection.flush(timeout=TIMEOUT)
    cluster.wait_for("exactly the recorded files", lambda: faults.admin.has_only_recorded_files(fault))
    check_each_row_once(faults.admin.stored_rows(fault)[0], rows)
    print(f"{rows} rows are there exactly once, and {len(workload.searches)} searches equal brute force")
    collection.drop(timeout=TIMEOUT)


def test_a_proxy_that_cannot_reach_quorate_takes_no_clients_until_it_can(cluster, tmp_path):
    connections.connect(host=HOST, port=cluster.port)
    workload, port = Workload(rows=4000, name="cut_off"), next(free_ports())
    workload.collection.load(timeout=TIMEOUT)

    def use_new_connections(count):
        for number in range(count):
            connections.disconnect("default")
            connections.connect(host=HOST, port=cluster.port, timeout=TIMEOUT)
            workload.insert_batch(number)
            workload.search_new_and_old_rows(number)

    options = ["--seeds", f"{HOST}:{port}", "--storage", cluster.storage, "--listen", f"{HOST}:{cluster.port}"]
    start_node(cluster, "proxy-3", tmp_path / "hangs", *options)
    try:
        cluster.wait_for("the proxy to start", lambda: "waiting for Quorate" in log_of(cluster, "proxy-3"))
        use_new_connections(15)
        with forwarding(port, cluster.addresses["a"]):
            cluster.wait_for("its session", lambda: "opened session" in log_of(cluster, "proxy-3"))
            cluster.kill("proxy-1")
            cluster.kill("proxy-2")
            use_new_connections(1)
            cluster.start("proxy-1", "proxy-2")
            workload.collection.drop(timeout=TIMEOUT)
    finally:
        connections.disconnect("default")
        cluster.kill("proxy-3")
    check_exact(workload.searches, workload.vectors[: workload.acknowledged])


def test_a_slow_data_node_passes_its_first_trial(cluster, request, tmp_path):
    if not request.config.getoption("full"):
        pytest.skip("outlasts the deadline of a trial")
    connections.connect(host=HOST, port=cluster.port)
    # The trial may get any channel, and one of the drill has too many files for such a slow node.
    for name in utility.list_collections():
        utility.drop_collection(name, timeout=TIMEOUT)
    workload = Workload(rows=4000, name="slow", shards=3)
    start_node(cluster, "data-4", tmp_path / "hangs", "--seeds", cluster.seeds, "--storage", cluster.storage, delay=4)
    try:
        cluster.wait_for("a trial", lambda: "taking" in log_of(cluster, "data-4"))
        began = time.monotonic()
        cluster.wait_for("its end", lambda: holds_work(cluster, "data-4") or "stopping" in log_of(cluster, "data-4"))
        assert "stopping" not in log_of(cluster, "data-4")
        assert time.monotonic() - began > 12, "the trial was too quick to show anything"
    finally:
        cluster.kill("data-4")
    workload.collection.drop(timeout=TIMEOUT)
