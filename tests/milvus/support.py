"""Commands, and a user of Milvus who checks that every acknowledged row is stored exactly once."""

import os
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from threading import Event

from pymilvus import (
    Collection,
    CollectionSchema,
    DataType,
    FieldSchema,
    MilvusException,
    connections,
)

sys.path.append(str(Path(__file__).resolve().parents[1] / "launcher"))
from launcher import wait_for

LOGS = Path(os.environ["MILVUS_TESTS"])
TIMEOUT_S = 300
until = partial(wait_for, timeout=TIMEOUT_S, pause=1)


def run(*command, stdin=None):
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=2 * TIMEOUT_S, check=False)
    assert done.returncode == 0, f"{' '.join(command)}:\n{done.stdout}{done.stderr}"
    return done.stdout


@contextmanager
def step(name):
    print(f"{name} ...", end=" ")
    began = time.monotonic()
    yield
    print(f"ok, {time.monotonic() - began:.0f} s")


class User:
    def __init__(self, host):
        self.host = host
        self.connect()
        # With generated keys, Milvus does not hide a row that was inserted twice.
        fields = [
            FieldSchema("id", DataType.INT64, is_primary=True, auto_id=True),
            FieldSchema("number", DataType.INT64),
            FieldSchema("vector", DataType.FLOAT_VECTOR, dim=2),
        ]
        self.collection = Collection("rows", CollectionSchema(fields), consistency_level="Strong", timeout=TIMEOUT_S)
        self.rows = 0
        self.insert(2000)
        self.collection.flush(timeout=TIMEOUT_S)
        index = {"index_type": "IVF_FLAT", "metric_type": "L2", "params": {"nlist": 4}}
        self.collection.create_index("vector", index, timeout=TIMEOUT_S)
        self.collection.load(timeout=TIMEOUT_S)
        self.check()

    def connect(self):
        connections.disconnect("default")
        connections.connect(host=self.host, port="19530", timeout=TIMEOUT_S)

    def insert(self, count):
        numbers = list(range(self.rows, self.rows + count))
        self.collection.insert([numbers, [[float(n), 0.0] for n in numbers]], timeout=TIMEOUT_S)
        self.rows += count

    def check(self):
        """Writes metadata and a row, and reads all rows."""
        self.collection.set_properties({"checked": str(self.rows)}, timeout=TIMEOUT_S)
        self.insert(1)
        found = Counter(row["number"] for row in self.collection.query("number >= 0", ["number"], timeout=TIMEOUT_S))
        wanted = Counter(range(self.rows))
        assert found == wanted, f"lost {list(wanted - found)}, duplicated {list(found - wanted)}"
        last = [float(self.rows - 1), 0.0]
        [[hit]] = self.collection.search([last], "vector", {"metric_type": "L2"}, 1, timeout=TIMEOUT_S)
        assert hit.distance == 0, hit

    @contextmanager
    def writing(self, suspended=False):
        """Inserts rows meanwhile. No insert may fail, except for want of a timestamp from a `suspended` coordinator."""
        done = Event()

        def write():
            while not done.wait(0.05):
                try:
                    self.insert(1)
                except MilvusException as error:
                    # Milvus waits 10 s for a timestamp. If the row was stored all the same, `check` finds it twice.
                    if not (suspended and "AllocTimestamp" in error.message):
                        raise

        with ThreadPoolExecutor() as pool:
            writer = pool.submit(write)
            try:
                yield
            finally:
                done.set()
            writer.result()
        self.check()
