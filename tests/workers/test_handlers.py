"""Handlers that hang, keep the event loop busy or start processes."""

import signal
import subprocess
import time

import pytest
from quorate_worker import Pool
from replicas import WAIT_SECONDS, block_on, wait_for

in_python = pytest.mark.parametrize("program", ["python"], indirect=True)


def test_a_worker_leaves_without_releasing_a_stuck_item(pool):
    pool.put(["hanging"], "stuck")
    one = pool.start("one", "stop-timeout", ttl=600, stderr=subprocess.PIPE, LEAVES_AT_ONCE="1")
    pool.settle(one=1)
    one.send_signal(signal.SIGINT)
    error = one.communicate(timeout=WAIT_SECONDS)[1].splitlines()[-1]
    assert one.returncode == 1 and "did not stop in time" in error and "hanging" in error
    assert pool.items()["hanging"].owner == "one"


@pytest.mark.slow
def test_a_stop_at_the_deadline_shows_as_a_failure(pool):
    pool.put("a")
    one = pool.start("one", ttl=18)
    pool.settle(one=1)
    # The last renewal is up to 3 s old, so the deadline of 12 s passes, but not the TTL.
    one.send_signal(signal.SIGSTOP)
    time.sleep(12.1)
    one.send_signal(signal.SIGCONT)
    wait_for(lambda: "missed its deadline" in pool.items()["a"].error)
    pool.settle(one=1)


@pytest.mark.slow
def test_a_stuck_handler_ends_its_worker_once_the_item_is_lost(pool):
    pool.put(["hanging"], "stuck")
    pool.may_overlap.add("one")
    one = pool.start("one", ttl=3, stderr=subprocess.PIPE)
    old = pool.settle(one=1)
    one.send_signal(signal.SIGSTOP)
    pool.start("two")
    wait_for(lambda: old < pool.running())
    one.send_signal(signal.SIGCONT)
    error = one.communicate(timeout=WAIT_SECONDS)[1].splitlines()[-1]
    assert one.returncode == 1 and "did not stop in time" in error and "hanging" in error


@pytest.mark.slow
@in_python
@pytest.mark.parametrize(("mode", "count"), [("overlap", 800), ("default", 500)])
def test_a_busy_worker_gets_more_orders_than_it_reads_in_a_ttl(pool, mode, count):
    items = Pool(pool.cluster.channel, pool.name)
    pool.start("one", "busy", mode=mode, ttl=5)
    wait_for(pool.members)
    block_on(lambda: items.put_all((str(key), b"plain", 1) for key in range(count)))
    # Each step has a time limit of its own, so a slow machine passes.
    for step in range(100, count + 1, 100):
        wait_for(lambda step=step: sum(1 if event.what == "start" else -1 for event in list(pool.events)) >= step)
    wait_for(lambda: all(item.state == item.STATE_READY for item in block_on(items.list)))
    assert len(pool.running()) == len(pool.events) == count


@pytest.mark.slow
@in_python
def test_a_fork_gets_a_warning_and_its_advice_works(pool, tmp_path):
    log = tmp_path / "log"
    pool.put("a", "spawn")
    with log.open("w") as errors:
        one = pool.start("one", stderr=errors)
    pool.settle(one=1)
    assert len(pool.events) == 1 and "has forked" not in log.read_text()
    pool.put("b", "fork")
    wait_for(lambda: 'get_context("spawn")' in log.read_text())
    # Unlike a kill, this leaves no child behind.
    one.send_signal(signal.SIGINT)
    one.wait(WAIT_SECONDS)
