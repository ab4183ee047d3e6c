"""Multiplies a collection by copying the root coordinator's keys in the store. The next coordinator loads the copies.

Creating 1,000 collections through Milvus takes minutes, and their channels then keep the data node busy on the cores that are
being measured. A copy has no channel, but costs a reload the same reads.
"""

import json
import urllib.request
from base64 import b64decode, b64encode
from typing import Any

from faults import varint

PREFIXES = (b"by-dev/meta/root-coord/", b"by-dev/meta/snapshots/root-coord/")
TXN_PUTS_MAX = 128
# The copies' ids lie below the first id that this Milvus has issued.
ID_STEP = 10**9


def name(number: int) -> str:
    """Number 0 is the original. All names have one length, as do all ids, so they can be replaced in an encoded message."""
    return f"empty_{number:06}"


def text(data: bytes) -> str:
    return b64encode(data).decode()


def call(endpoint: str, method: str, request: object) -> Any:
    with urllib.request.urlopen(f"http://{endpoint}/v3/kv/{method}", json.dumps(request).encode(), timeout=30) as response:
        return json.load(response)


def multiply(endpoint: str, collection: int, count: int) -> None:
    """Copies the collection with this id until there are `count` of it."""
    ranges = [call(endpoint, "range", {"key": text(prefix), "range_end": text(prefix + b"\xff")}) for prefix in PREFIXES]
    rows = {key: b64decode(row["value"]) for one in ranges for row in one["kvs"] if b"/%d" % collection in (key := b64decode(row["key"]))}
    (partition,) = (int(key.rpartition(b"/")[2]) for key in rows if key.startswith(PREFIXES[0] + b"partitions/"))

    def copy(data: bytes, number: int) -> str:
        for old in (collection, partition):
            new = old - number * ID_STEP
            data = data.replace(b"%d" % old, b"%d" % new).replace(varint(old), varint(new))
        return text(data.replace(name(0).encode(), name(number).encode()))

    puts = [{"request_put": {"key": copy(key, n), "value": copy(value, n)}} for n in range(1, count) for key, value in rows.items()]
    for first in range(0, len(puts), TXN_PUTS_MAX):
        call(endpoint, "txn", {"success": puts[first : first + TXN_PUTS_MAX]})
