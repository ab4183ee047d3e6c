"""Reports and values. The handler of the payload `echo` reports each value once, and `last` at its end."""

import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
from google.protobuf.wrappers_pb2 import StringValue
from replicas import WAIT_SECONDS, Cluster, block_on, wait_for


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


@pytest.mark.parametrize("leaves_at_once", [False, True])
def test_the_last_report_reaches_the_leader(pool, leaves_at_once):
    pool.put("a", "echo")
    one = pool.start("one", **({"LEAVES_AT_ONCE": "1"} if leaves_at_once else {}))
    (run,) = pool.settle(one=1)
    pool.start("two")
    with ThreadPoolExecutor() as threads:
        token = threads.submit(call, pool, "await", pool.name, "a", "last")
        # The leader's watch exists once it has set this value.
        wait_for_report(pool, run, "awaited")
        one.send_signal(signal.SIGINT if leaves_at_once else signal.SIGTERM)
        assert token.result(WAIT_SECONDS) == str(run[2])
