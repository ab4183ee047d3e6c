"""A broken data, index and query node join and are repaired, under steady inserts, flushes and exact searches."""

import subprocess
import sys
import time
from pathlib import Path

import pytest
from checks import check_each_row_once, check_exact
from probe import Probe
from pymilvus import connections
from test_drill import INDEX, TIMEOUT, Faults, Workload

from vector_db.local import HOST

BROKEN = {"data-3", "index-3", "query-3"}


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
        command = [sys.executable, Path(__file__).with_name("hanging_worker.py"), flag, "worker", name.split("-")[0]]
        command += ["--name", name, "--seeds", cluster.seeds, "--storage", mount, "--ttl", "120"]
        with (cluster.directory / f"{name}.log").open("ab") as log:
            cluster.processes[name] = subprocess.Popen(command, stdout=log, stderr=log)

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
    # Hung loads and builds take minutes to get a node reported, because their deadlines are longer.
    expected = {"data-3"} if fault == "hangs" else BROKEN
    connections.connect(host=HOST, port=cluster.port)
    workload = Workload(rows=8000, name=fault, shards=4)
    collection, faults = workload.collection, Faults(cluster, workload)
    collection.load(timeout=TIMEOUT)

    def rebuild_index(_):
        collection.drop_index(timeout=TIMEOUT)
        collection.create_index("embedding", INDEX, timeout=TIMEOUT)

    def sick():
        return {worker["name"]: worker["sick"] for worker in cluster.quorate("workers", "list") if "sick" in worker}

    def holds_work(name):
        return any(assignment["state"] == "held" for assignment in cluster.quorate("workers", "describe", name))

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
        found = cluster.wait_for("sick nodes", lambda: (now := sick()).keys() >= expected and now)
        assert found.keys() <= BROKEN, "a healthy node is blamed"
        for first, *_ in found.values():
            assert first["fault"] == "hung" if fault == "hangs" else "FileNotFoundError" in first["why"]
        faults.served()
        repaired = time.monotonic()
        repair()
        cluster.wait_for("their recovery", lambda: not sick() and holds_work("data-3") and holds_work("query-3"))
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
