"""Reads from a root coordinator's log how long it took to reload its metadata at a takeover."""

import re
from pathlib import Path

UNIT_SECONDS = {"ns": 1e-9, "µs": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0}


def last_reload(log: Path, collections: int) -> float:
    """The seconds of the last reload, which must have found at least that many collections."""
    text = log.read_text(encoding="utf-8", errors="replace").rpartition('"recover databases"')[2]
    found = sum(map(int, re.findall(r'recover collections from db"\] \[collection_num=(\d+)', text)))
    done = re.search(r'meta table reload done"\] \[duration=([^]]+)', text)
    if done is None or found < collections:
        raise RuntimeError(f"{log} does not end with a reload of {collections} collections")
    return round(sum(float(number) * UNIT_SECONDS[unit] for number, unit in re.findall(r"([\d.]+)([a-zµ]+)", done[1])), 3)
