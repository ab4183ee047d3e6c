"""Put, get, list and delete in Python and Go."""

import base64
import json
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from google.protobuf.json_format import ParseDict
from quorate.v1.pool_pb2 import PoolItem
from quorate_worker import ItemTarget, Pool, Rejected
from replicas import ENVIRONMENT, WAIT_SECONDS, block_on, wait_for

pytestmark = pytest.mark.parametrize("program", ["python", "go"], indirect=True)


@pytest.fixture
def call(pool, program, request):
    """Calls a method of Python's `Pool`, or its counterpart in Go."""

    def python(method, *arguments, **target):
        return block_on(lambda: getattr(Pool(pool.cluster.channel, pool.name), method)(*arguments, **target))

    def spec(key, payload=b"", weight=0):
        return {"Key": key, "Payload": base64.b64encode(payload).decode(), "Weight": weight}

    def go(method, *arguments, target=None):
        if method == "set_weight":
            arguments = arguments[0], b"", arguments[1]
        place = {"Worker": target.worker, "Wait": target.wait} if target else {}
        given = json.dumps([spec(*item) | place for item in (arguments[0] if method == "put_all" else [arguments])])
        options = {"env": {**ENVIRONMENT, "QUORATE_SEEDS": pool.cluster.seeds}, "timeout": WAIT_SECONDS, "text": True}
        result = subprocess.run([*program, pool.name, method], input=given, capture_output=True, check=False, **options)
        if result.returncode:
            raise Rejected("", result.stderr)
        rows = map(json.loads, result.stdout.splitlines())
        if method.startswith("set_"):
            return next(rows)
        items = [ParseDict({name[0].lower() + name[1:]: value for name, value in row.items()}, PoolItem()) for row in rows]
        return items if method.startswith("list") else next(iter(items), None)

    return {"python": python, "go": go}[request.node.callspec.params["program"]]


def test_items_are_put_read_and_deleted(pool, call):
    assert call("list", "") == [] and call("get", "a") is None
    call("delete", "a")
    call("put_all", [])
    call("put", "ab", b"first", 3)
    call("put_all", [("b", b"old", 1), ("abc", b"other", 1), ("b", b"new", 2)])
    pool.start("one")
    pool.settle(one=3)
    items = pool.items()
    assert [(item.payload, item.weight) for item in items.values()] == [(b"first", 3), (b"other", 1), (b"new", 2)]
    assert call("get", "ab") == items["ab"] and call("get", "a") is None
    assert call("list", "a") == [items["ab"], items["abc"]]
    call("delete", "ab")
    assert list(pool.items()) == ["abc", "b"]


def test_an_item_runs_at_its_target(pool, call):
    pool.start("one")
    assert not call("set_target", "a", target=ItemTarget(worker="one"))
    call("put_at", "a", b"first", 3, target=ItemTarget(worker="two"))
    item = call("get", "a")
    assert item == pool.items()["a"] and item.target.worker == "two" and "two" in item.waits_for
    pool.start("two", KIND="gpu")
    pool.settle(two=1)
    assert pool.members()["two"].labels == {"kind": "gpu"}
    call("put_at", "a", b"", 1, target=ItemTarget(worker="one"))
    pool.settle(one=1)
    assert pool.items()["a"].payload == b""
    assert call("set_target", "a", target=ItemTarget(wait="no room"))
    wait_for(lambda: not pool.running())
    assert call("get", "a").target.wait == "no room"
    assert call("set_target", "a", target=ItemTarget())
    wait_for(pool.running)
    assert not call("get", "a").HasField("target")


def test_a_deleted_item_is_listed_on_request_while_it_stops(pool, call):
    pool.put("a", "stuck")
    pool.start("one")
    pool.settle(one=1)
    call("delete", "a")
    assert call("get", "a") is None and call("list", "") == []
    assert [(item.key, item.deleted, item.state) for item in call("list_with_deleted", "")] == [("a", True, PoolItem.STATE_STOPPING)]


def test_bad_items_are_rejected(pool, call):
    bad = {"key": ("", b"", 1), "payload": ("a", bytes(65537), 1), "weight": ("a", b"", 10**7), "large": ("a", bytes(9 << 20), 1)}
    for message, item in bad.items():
        with pytest.raises(Rejected, match=f"item .{item[0]}.: .*{message}"):
            call("put_all", [item])
    with pytest.raises(Rejected, match='invalid item "bad"'):
        call("put_all", [("good", b"", 1), ("bad", b"", 10**7)])
    assert not pool.items()


def test_a_new_weight_keeps_the_payload_and_creates_nothing(pool, call):
    call("put", "a", b"kept", 1)
    assert (call("set_weight", "a", 7), call("set_weight", "b", 7)) == (True, False)
    assert [(item.payload, item.weight) for item in pool.items().values()] == [(b"kept", 7)]


def test_pages_of_the_largest_items_are_listed(pool, call):
    items = [(f"{key:03}", bytes([key]) * 65536, 1) for key in range(101)]
    call("put_all", items)
    assert [(item.key, item.payload, item.weight) for item in call("list", "")] == items
    assert pool.call("ListPoolItems").ByteSize() < 4 << 20


@pytest.mark.slow
def test_a_batch_survives_a_failover(pool, cluster, call):
    keys = [f"{key:04}" for key in range(3000)]
    cluster.wait_until_whole()
    leader = cluster.leader()
    with ThreadPoolExecutor() as threads:
        putting = threads.submit(call, "put_all", [(key, b"", 1) for key in keys])
        wait_for(pool.items)
        cluster.kill(leader)
        cluster.start(leader)
        putting.result()
    assert [item.key for item in call("list", "")] == keys
