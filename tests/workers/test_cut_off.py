"""Faults of the network between one worker and the cluster."""

import contextlib

import pytest
from relay import Relay
from replicas import Cluster, wait_for

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster(built, tmp_path_factory):
    # The replica does not listen at its advertised address, so a worker cannot bypass the relay.
    with Cluster(built("quorate"), tmp_path_factory.mktemp("cluster"), "a", advertised="127.0.0.2") as cluster:
        yield cluster


@pytest.fixture
def relay(cluster):
    with contextlib.closing(Relay(cluster.seeds)) as relay:
        yield relay


@pytest.mark.parametrize("reset", [False, True], ids=["silent", "reset"])
def test_a_strict_worker_stops_before_its_successor_starts(pool, relay, reset):
    pool.put("ab")
    pool.start("one", ttl=5, QUORATE_SEEDS=relay.address)
    pool.start("two")
    pool.settle(one=1, two=1)
    relay.cut(reset)
    pool.settle(two=2)
    relay.heal()
    pool.settle(one=1, two=1)


def test_a_lax_worker_runs_until_it_learns_that_it_is_fenced(pool, relay):
    pool.put("a")
    pool.start("one", ttl=3, mode="lax", QUORATE_SEEDS=relay.address)
    old = pool.settle(one=1)
    relay.cut(reset=False)
    pool.start("two")
    wait_for(lambda: old < pool.running())
    relay.heal()
    pool.settle(two=1)


def test_a_short_cut_interrupts_no_run_and_loses_no_order(pool, relay):
    pool.put("ab")
    pool.start("one", QUORATE_SEEDS=relay.address)
    before = pool.settle(one=2)
    relay.cut(reset=True)
    pool.call("DeletePoolItem", key="b")
    pool.put("cd")
    relay.heal()
    assert [run[1] for run in before & pool.settle(one=3)] == ["a"]
