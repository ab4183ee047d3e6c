"""The reload time comes from the last takeover, and has a row of its own."""

import importlib
import sys
import unittest
from pathlib import Path
from unittest.mock import MagicMock

sys.path.insert(0, str(Path(__file__).parents[1]))
record, reload = map(importlib.import_module, ("record", "reload"))

BEGUN = '["recover databases"] ["num of dbs"=1]\n["recover collections from db"] [collection_num=7] [partition_num=9]\n'


def done(duration):
    return f'{BEGUN}["RootCoord meta table reload done"] [duration={duration}]\n'


def last_reload(text, collections=7):
    return reload.last_reload(MagicMock(read_text=lambda **_: text), collections)


class Reload(unittest.TestCase):
    def test_last_duration_is_read_in_any_unit(self):
        for duration, seconds in ("900µs", 0.001), ("531.9ms", 0.532), ("1.082s", 1.082), ("1m2.5s", 62.5):
            self.assertEqual(last_reload(done("9s") + done(duration)), seconds)

    def test_unfinished_or_smaller_reload_is_an_error(self):
        self.assertRaises(RuntimeError, last_reload, done("9s") + BEGUN)
        self.assertRaises(RuntimeError, last_reload, done("9s") * 2, 8)

    def test_run_replaces_only_its_own_row(self):
        new = {"kind": "round", "store": "etcd", "fault": "kill", "ttl": 30, "collections": 1000, "fell": [], "failures": {}}
        others = [new | {"ttl": 60}, new | {"collections": 0}, new | {"store": "proxy"}]
        self.assertEqual(record.merged([new | {"commit": "old"}, *others], [new]), [*others, new])
