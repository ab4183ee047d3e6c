"""Placement, tokens, drains and failures, while the cluster is healthy."""

import contextlib
import signal
import subprocess
import time

import pytest
from pools import READY
from quorate.v1.pool_pb2 import PoolItem
from relay import Relay
from replicas import WAIT_SECONDS, wait_for


def test_items_are_balanced_changed_deleted_and_drained(pool):
    pool.put("abcd")
    one = pool.start("one")
    pool.settle(one=4)
    pool.start("two")
    pool.settle(one=2, two=2)
    pool.put("a", "changed")
    wait_for(lambda: any(event.payload == "changed" for event in pool.events))
    pool.call("DeletePoolItem", key="d")
    one.terminate()
    # Less than the drain's timeout and the TTL.
    assert one.wait(25) == 0
    assert list(pool.members()) == ["two"]
    pool.settle(two=3)


@pytest.mark.slow
def test_a_worker_closes_its_session_after_its_handlers_have_ended(pool):
    pool.put("ab")
    one = pool.start("one", LEAVES_AT_ONCE="1")
    pool.start("two")
    pool.settle(one=1, two=1)
    one.send_signal(signal.SIGINT)
    assert one.wait(WAIT_SECONDS) == 0
    assert list(pool.members()) == ["two"]
    pool.settle(two=2)
    pool.start("one")
    pool.settle(one=1, two=1)


@pytest.mark.slow
def test_an_operator_drains_a_worker_and_undoes_it(pool):
    pool.put("ab")
    one = pool.start("one")
    pool.start("two")
    for draining in (True, False, True):
        wait_for(lambda: len(pool.members()) == 2)
        pool.call("DrainPoolWorker", name="one", draining=draining)
        pool.settle(**{"two": 2} if draining else {"one": 1, "two": 1})
    one.terminate()
    assert one.wait(25) == 0


@pytest.mark.slow
def test_an_item_becomes_ready_unless_it_is_loading(pool):
    for payload in ("load", "silent", "return"):
        pool.put([payload], payload)
    pool.start("one")
    expected = {"load": PoolItem.STATE_LOADING, "silent": READY, "return": READY}
    wait_for(lambda: {key: item.state for key, item in pool.items().items()} == expected)
    time.sleep(1.5)
    assert {key: item.state for key, item in pool.items().items()} == expected
    assert sorted(event.key for event in pool.events if event.what == "start") == sorted(expected)


@pytest.mark.slow
@pytest.mark.parametrize("payload", ["fail", "panic", "garbled"])
def test_a_failure_is_reported_and_spares_other_items(pool, payload, request):
    if request.node.callspec.id == "rust-garbled":
        pytest.skip("a Rust string is always valid UTF-8")
    pool.put("a")
    pool.start("one")
    healthy = pool.settle(one=1)
    pool.put("b", payload)
    wait_for(lambda: "cannot run b" in pool.items()["b"].error)
    pool.put("b")
    assert healthy < pool.settle(one=2)


@pytest.mark.slow
def test_items_leave_a_broken_worker(pool):
    pool.put("abcd")
    pool.start("one", "broken")
    wait_for(lambda: pool.events)
    pool.start("two")
    pool.settle(two=4)


@pytest.mark.slow
@pytest.mark.parametrize(("mode", "ttl"), [("default", 3), ("overlap", 600)])
def test_a_killed_worker_is_replaced(pool, mode, ttl):
    pool.put("ab")
    pool.start("one", mode=mode, ttl=ttl)
    pool.start("two")
    pool.settle(one=1, two=1)
    pool.kill("one")
    pool.settle(two=2)


@pytest.mark.slow
def test_a_killed_worker_whose_seed_is_a_balancer_is_replaced_before_its_ttl(pool, cluster):
    """As with a Service of Kubernetes, the worker also reaches the leader at the leader's own address."""
    with contextlib.closing(Relay(cluster.addresses[cluster.leader()])) as service:
        pool.put("ab")
        pool.start("one", mode="overlap", ttl=600, QUORATE_SEEDS=service.address)
        pool.start("two")
        pool.settle(one=1, two=1)
        pool.kill("one")
        pool.settle(two=2)


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["default", "overlap"])
def test_a_frozen_worker_stops_its_old_runs_and_joins_again(pool, mode):
    pool.put("ab")
    pool.may_overlap.add("one")
    one = pool.start("one", mode=mode, ttl=3)
    old = pool.settle(one=2)
    one.send_signal(signal.SIGSTOP)
    pool.start("two")
    wait_for(lambda: len(pool.running() - old) == 2)
    one.send_signal(signal.SIGCONT)
    assert not old & pool.settle(one=1, two=1)


@pytest.mark.slow
def test_a_worker_is_fenced_by_another_of_its_name(pool):
    pool.put("a")
    pool.start("old", name="one", ttl=3)
    old = wait_for(pool.running)
    pool.start("one", ttl=3)
    wait_for(lambda: not old & pool.running())
    assert [event.what for event in pool.events[:2]] == ["start", "stop"]
    pool.kill("old")
    pool.settle(one=1)


def test_an_invalid_name_is_final(pool):
    worker = pool.start("not valid", stderr=subprocess.PIPE)
    assert "name" in worker.communicate(timeout=WAIT_SECONDS)[1].splitlines()[-1]
    assert worker.returncode == 1
