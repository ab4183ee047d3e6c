"""The benchmark reports an outage that never ends. Needs no Milvus: python3 -m unittest discover -b benches/milvus/tests"""

import importlib
import json
import sys
import tempfile
import unittest
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock, patch

sys.path.insert(0, str(Path(__file__).parents[1]))
sys.modules["pymilvus"] = MagicMock()
bench, probes = map(importlib.import_module, ("bench", "probes"))

FAULT_AT = 10.0


class Clock:
    """Advances only in `sleep`."""

    def __init__(self):
        self.now = FAULT_AT

    def monotonic(self):
        return self.now

    def sleep(self, seconds):
        self.now += max(seconds, 0.5)


def run(outage, exited=()):
    """Two rounds, with no successful insert in `outage`, in seconds after the first fault. Returns the verdict and the rounds."""
    clock = Clock()

    class Probe(probes.Probe):
        def __init__(self, kind, *_):
            self.kind, self.alias, self.failures, self.thread = kind, kind, {}, MagicMock()

        @property
        def successes(self):
            times = [n / 4 for n in range(int(clock.now * 4) + 1)]
            return [at for at in times if self.kind != "insert" or not outage[0] < at - FAULT_AT < outage[1]]

    store = MagicMock(kill_leader=lambda: None)
    milvus = MagicMock(fell=lambda: list(exited) if clock.now > FAULT_AT else [])
    with (
        tempfile.NamedTemporaryFile() as records,
        patch.multiple("time", monotonic=clock.monotonic, sleep=clock.sleep),
        patch.multiple(probes, Probe=Probe, collection=MagicMock()),
        patch.object(bench, "started", return_value=(store, milvus)),
        patch("sys.argv", ["", "--milvus=", "--etcd=", "--store=etcd", "--fault=leader", "--rounds=2", "--json", records.name]),
    ):
        passed = bench.run(bench.arguments(), Path())
        return passed, [one for one in map(json.loads, records) if one["kind"] == "round"]


class Outage(unittest.TestCase):
    def test_gap_counts_the_time_since_the_last_success(self):
        for successes, gap in ([9, 11], 19), ([9], 21), ([], 20), ([1, 9, 11, 29], 18):
            self.assertEqual(probes.Probe.gap(SimpleNamespace(successes=successes), 10, 30), gap)

    def test_outage_that_ends_is_measured(self):
        passed, rounds = run((1, 31))
        self.assertTrue(passed)
        self.assertEqual([one["gaps_s"]["insert"] for one in rounds], [30, 0.25])

    def test_outage_that_never_ends_fails_and_skips_later_rounds(self):
        passed, rounds = run((1, float("inf")))
        self.assertFalse(passed)
        self.assertEqual([one["unrecovered"] for one in rounds], [["insert"]])
        self.assertGreaterEqual(rounds[0]["gaps_s"]["insert"], bench.OUTAGE_SECONDS - 1)

    def test_exit_fails_although_every_call_succeeds(self):
        passed, rounds = run((0, 0), exited=["root-b"])
        self.assertFalse(passed)
        self.assertEqual([one["fell"] for one in rounds], [["root-b"]])
