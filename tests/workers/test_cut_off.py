"""Faults of the network between one worker and the cluster."""

import contextlib
import time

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
def test_a_worker_stops_before_its_successor_starts(pool, relay, reset):
    pool.put("ab")
    pool.start("one", ttl=5, QUORATE_SEEDS=relay.address)
    pool.start("two")
    pool.settle(one=1, two=1)
    relay.cut(reset)
    pool.settle(two=2)
    relay.heal()
    pool.settle(one=1, two=1)


def test_no_item_runs_twice_if_default_workers_lose_their_balancer_or_are_cut_off(pool, cluster, relay):
    # Two workers of five are too few for the leader to blame a balancer for their number alone.
    behind, others = ("one", "two"), {"four": 1, "five": 1}
    with contextlib.closing(Relay(cluster.seeds)) as link:
        for name in behind:
            pool.start(name, ttl=10, QUORATE_SEEDS=relay.address)
        pool.start("three", ttl=10, QUORATE_SEEDS=link.address)
        for name in others:
            pool.start(name, ttl=10)
        wait_for(lambda: len(pool.members()) == 5)
        pool.put("abcde")
        before = pool.settle(one=1, two=1, three=1, **others)

        relay.cut(reset=True)
        # Twice the grace period.
        time.sleep(2)
        relay.heal()
        pool.put("fghij")
        assert before < pool.settle(one=2, two=2, three=2, four=2, five=2)

        relay.cut(reset=True)
        link.cut(reset=False)
        pool.settle(four=5, five=5)
        relay.heal()
        link.heal()
        pool.settle(one=2, two=2, three=2, four=2, five=2)


def test_a_worker_that_allows_an_overlap_runs_until_it_learns_that_it_is_fenced(pool, relay):
    pool.put("a")
    pool.start("one", ttl=3, mode="overlap", QUORATE_SEEDS=relay.address)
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


def test_lost_packets_for_under_half_the_ttl_interrupt_no_run(pool, relay):
    pool.put("ab")
    for name in ("one", "two"):
        pool.start(name, ttl=20, QUORATE_SEEDS=relay.address)
    before = pool.settle(one=1, two=1)
    # Each connection that sends meanwhile stays silent afterwards, as while TCP backs off.
    relay.mtu = 1
    time.sleep(8)
    relay.heal()
    time.sleep(8)
    assert pool.running() == before
