"""Handlers that prepare an item before they own it."""

import signal
import subprocess
import time

import pytest
from pools import READY
from replicas import WAIT_SECONDS, wait_for


def history(pool):
    return [f"{event.worker} {event.what}" for event in pool.all_events]


@pytest.fixture
def loading(tmp_path):
    (file := tmp_path / "loading").touch()
    return file


def begin_move(pool, loading):
    pool.put("a")
    pool.start("one", "prepares")
    before = pool.settle(one=1)
    pool.start("two", "prepares", LOADS_WHILE=str(loading))
    wait_for(lambda: "two" in pool.members())
    pool.workers["one"].send_signal(signal.SIGTERM)
    wait_for(lambda: "two prepare" in history(pool))
    return before


def test_the_old_owner_serves_until_the_target_is_prepared(pool, loading):
    before = begin_move(pool, loading)
    time.sleep(1.5)
    assert pool.settle(one=1) == before
    loading.unlink()
    pool.settle(two=1)
    steps = [step for step in history(pool)[3:] if step != "one discard"]
    assert steps == ["two prepare", "two prepared", "one stop", "two start"]
    assert pool.workers["one"].wait(WAIT_SECONDS) == 0


@pytest.mark.slow
def test_a_move_survives_the_loss_of_its_target(pool, loading):
    before = begin_move(pool, loading)
    pool.start("three", "prepares", name="two", LOADS_WHILE=str(loading))
    pool.kill("two")
    wait_for(lambda: "three prepare" in history(pool))
    assert pool.settle(one=1) == before
    loading.unlink()
    wait_for(lambda: "three start" in history(pool))


@pytest.mark.slow
def test_an_owner_is_not_ready_until_its_handler_says_so(pool):
    pool.put("a", "silent")
    pool.put("b", "return")
    pool.start("one", "prepares")
    wait_for(lambda: history(pool).count("one start") == 2 and pool.items()["b"].state == READY)
    time.sleep(2)
    assert pool.items()["a"].state != READY


@pytest.mark.slow
@pytest.mark.parametrize(("payload", "error"), [("fail-early", "cannot prepare a"), ("return-early", "before it owned")])
def test_a_handler_that_ends_before_it_owns_has_failed(pool, payload, error):
    pool.put("a", payload)
    pool.start("one", "prepares")
    wait_for(lambda: error in pool.items()["a"].error)
    assert not pool.events


@pytest.mark.slow
@pytest.mark.parametrize("zone", ["z" * 64, "zürich", "two\nlines"])
def test_a_bad_zone_is_a_final_error(pool, zone):
    worker = pool.start("one", "prepares", stderr=subprocess.PIPE, ZONE=zone)
    assert "zone" in worker.communicate(timeout=WAIT_SECONDS)[1].splitlines()[-1]
    assert worker.returncode == 1
