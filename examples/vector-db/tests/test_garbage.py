"""The collector deletes every orphaned file, and no other."""

import asyncio
import os

import pytest
from admin import Admin
from pymilvus import connections
from test_drill import TIMEOUT, Workload

from quorate_worker import Coordinator
from vector_db import collector
from vector_db.local import HOST
from vector_db.storage import Storage


def find_garbage(cluster, storage):
    async def find():
        async with Coordinator(cluster.seeds.split(",")) as coordinator:
            return await collector.Collector(coordinator, storage).find_garbage()

    return asyncio.run(find())


def test_no_file_outlives_its_index_or_collection(cluster):
    connections.connect(host=HOST, port=cluster.port)
    collection, admin = Workload(rows=4000, name="garbage").collection, Admin(cluster)
    described, recorded = admin.collection("garbage"), admin.recorded_files("garbage")
    assert {key.split("/")[0] for key in recorded} == {"index_files", "insert_log"}
    # What workers leave when they die during a save, a build, a compaction and an upload.
    for key in (*(f"{key}000" for key in recorded), f"insert_log/{described.id}/1/1/100/1", "staging/upload"):
        Storage(cluster.storage).create(key, b"")
    os.utime(cluster.storage / "staging/upload", (0, 0))
    cluster.wait_for("exactly the recorded files", lambda: admin.files(described.id) == recorded)

    collection.drop_index(timeout=TIMEOUT)
    binlogs = {key for key in recorded if key.startswith("insert_log")}
    cluster.wait_for("only the binlogs", lambda: admin.files(described.id) == binlogs)

    others = [cluster.storage / "staging/upload", *cluster.storage.glob(f"channels/*_{described.id}v*/*")]
    assert len(others) > 2
    collection.drop(timeout=TIMEOUT)
    cluster.wait_for("no files", lambda: not admin.files(described.id) and not any(path.exists() for path in others))
    assert admin.dropped_files(described.id) == recorded


def test_files_that_may_still_be_reported_stay(cluster, tmp_path, monkeypatch):
    connections.connect(host=HOST, port=cluster.port)
    workload, storage = Workload(rows=2000, name="pending", shards=1), Storage(tmp_path)
    workload.insert(2000, 2010)
    _, growing = Admin(cluster).segments("pending")
    save, output = (f"insert_log/{growing.collection_id}/1/{segment}/100/1" for segment in (growing.id, 1))
    for key in save, output, "staging/upload", "notes.txt":
        storage.create(key, b"")
    assert find_garbage(cluster, storage) == {output}
    monkeypatch.setattr(collector, "COMPACTION_INPUTS", 1)
    assert not find_garbage(cluster, storage)
    workload.collection.drop(timeout=TIMEOUT)


def test_the_storage_of_another_cluster_is_left_alone(cluster, tmp_path):
    storage, key = Storage(tmp_path), "insert_log/1/1/1/100/1"
    storage.create(key, b"")
    storage.create("cluster_id", b"another")
    with pytest.raises(RuntimeError, match="another cluster"):
        find_garbage(cluster, storage)
    storage.delete("cluster_id")
    assert find_garbage(cluster, storage) == {key}
