"""Reports and values. The handler of the payload `echo` reports each value once."""

import pytest
from google.protobuf.wrappers_pb2 import StringValue
from replicas import Cluster, block_on, wait_for


def call(pool, *words):
    """Calls crates/quorate/tests/workers/steering.rs."""
    method = pool.cluster.channel.unary_unary("/test.Echo/Unary", StringValue.SerializeToString, StringValue.FromString)
    return block_on(lambda: method(StringValue(value=" ".join(words)))).value


def set_value(pool, key, value):
    call(pool, "set", pool.name, key, value)


def report_of(pool, key):
    """`TOKEN DATA`, or `unknown`."""
    return call(pool, "report", pool.name, key)


def wait_for_report(pool, run, data):
    _, key, token = run
    wait_for(lambda: report_of(pool, key) == f"{token} {data}")


@pytest.fixture
def cluster(built, tmp_path):
    with Cluster(built("steering"), tmp_path, request_ids=True) as cluster:
        yield cluster


@pytest.mark.parametrize("handler", ["plain", pytest.param("prepares", marks=pytest.mark.slow)])
def test_reports_and_values_outlast_the_leader_and_the_owner(pool, cluster, handler):
    pool.put("a", "echo")
    assert report_of(pool, "a") == "unknown"
    pool.start("one", handler)
    (run,) = pool.settle(one=1)
    wait_for_report(pool, run, "")
    for value, report in [(257 * "x", "refused"), (256 * "x", 256 * "x"), ("", ""), ("first", "first")]:
        set_value(pool, "a", value)
        wait_for_report(pool, run, report)

    cluster.wait_until_whole()
    cluster.kill(cluster.leader())
    wait_for_report(pool, run, "first")
    set_value(pool, "a", "second")
    wait_for_report(pool, run, "second")
    assert [event.what for event in pool.events] == ["start"]

    pool.start("two", handler)
    pool.workers["one"].terminate()
    (later,) = pool.settle(two=1)
    wait_for_report(pool, later, "second")
