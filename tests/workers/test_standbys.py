"""Pools that keep prepared copies of their items."""

import contextlib
import signal
import time
from collections import Counter

import pytest
import quorate_worker
from quorate.v1.pool_policy_pb2 import ListPoolStandbysRequest
from quorate.v1.pool_policy_pb2_grpc import PoolPoliciesStub
from relay import Relay
from replicas import WAIT_SECONDS, Cluster, block_on, wait_for

# The grace and the TTL outlast every wait of a test, so only a promotion can replace a lost owner.
FLAGS, TTL = ["--session-grace-ms=300000"], 600
NAMES, KEYS = ("one", "two", "three"), "abcdef"


@pytest.fixture
def cluster(request, built, tmp_path):
    # A single replica does not listen at its advertised address, so a worker cannot bypass a relay.
    shape = getattr(request, "param", {"names": "a", "advertised": "127.0.0.2"})
    with Cluster(built("quorate"), tmp_path, flags=FLAGS, **shape) as cluster:
        yield cluster


@pytest.fixture
def relay(cluster):
    with contextlib.closing(Relay(cluster.seeds)) as relay:
        yield relay


def start(pool, *names, mode="overlap", ttl=TTL, **variables):
    for name in names:
        pool.start(name, "prepares", mode=mode, ttl=ttl, **variables)
    wait_for(lambda: set(names) <= set(pool.members()))


def set_standbys(pool, count):
    block_on(lambda: quorate_worker.Pool(pool.cluster.channel, pool.name).set_policy(standbys=count))


def listed_standbys(pool):
    request = ListPoolStandbysRequest(pool=pool.name)
    items = block_on(lambda: PoolPoliciesStub(pool.cluster.channel).ListPoolStandbys(request)).items
    return {(copy.worker, item.key): copy.ready for item in items for copy in item.standbys}


def settle(pool, standbys=1, **counts):
    """Waits until each item has an owner and that many standbys, and nothing has changed for a while."""

    def settled():
        seen, runs, copies = len(pool.all_events), pool.settle(**counts), pool.standbys()
        if Counter(key for _, key in copies) != Counter({key: standbys for _, key, _ in runs}):
            return None
        time.sleep(0.5)
        # A worker prints before it reports, and the leader promotes only a copy whose report is committed.
        if listed_standbys(pool) != dict.fromkeys(copies, True):
            return None
        return seen == len(pool.all_events) and (runs, copies)

    return wait_for(settled)


def fill(pool):
    pool.put(KEYS)
    set_standbys(pool, 1)
    return settle(pool, one=2, two=2, three=2)


def assert_promoted(pool, lost, runs, copies, since):
    """The next event of each standby of the lost worker's items is its start, so it has not loaded again."""
    keys = {key for worker, key, _ in runs if worker == lost}
    steps = {(event.worker, event.key): event.what for event in reversed(pool.all_events[since:])}
    assert [steps.get(copy) for copy in copies if copy[1] in keys] == ["start"] * len(keys)


@pytest.mark.parametrize("cluster", [{"names": "a"}], indirect=True, ids=["direct"])
def test_the_standbys_of_a_killed_owner_are_promoted_and_replaced(pool):
    start(pool, *NAMES)
    runs, copies = fill(pool)
    since = len(pool.all_events)
    pool.kill("one")
    pool.settle(two=3, three=3)
    assert_promoted(pool, "one", runs, copies, since)
    start(pool, "one")
    settle(pool, one=2, two=2, three=2)


@pytest.mark.slow
def test_a_live_owner_stops_what_it_has_lost_and_keeps_its_session(pool, relay):
    start(pool, "one", QUORATE_SEEDS=relay.address)
    start(pool, "two", "three")
    runs, copies = fill(pool)
    since = len(pool.all_events)
    relay.cut(reset=True)
    wait_for(lambda: len(pool.running() - runs) >= 2)
    assert "one" in pool.members()
    assert_promoted(pool, "one", runs, copies, since)
    relay.heal()
    after, _ = settle(pool, one=2, two=2, three=2)
    assert not {run for run in runs & after if run[0] == "one"}


@pytest.mark.slow
@pytest.mark.parametrize("reset", [False, True], ids=["silent", "reset"])
def test_by_default_an_owner_stops_before_its_standby_starts(pool, relay, reset):
    start(pool, "one", mode="default", ttl=5, QUORATE_SEEDS=relay.address)
    start(pool, "two", "three", mode="default")
    runs, copies = fill(pool)
    since = len(pool.all_events)
    relay.cut(reset)
    pool.settle(two=3, three=3)
    assert_promoted(pool, "one", runs, copies, since)
    relay.heal()
    settle(pool, one=2, two=2, three=2)


def assert_undisturbed(pool, fault):
    """Without standbys, these faults stop no handler. With them, they must not even stop a copy."""
    before = fill(pool)
    since = len(pool.all_events)
    for _ in range(3):
        fault()
        time.sleep(1)
        assert settle(pool, one=2, two=2, three=2) == before
    assert not pool.all_events[since:]
    # The workers are back, and their copies still count.
    pool.put("xyz")
    runs, copies = settle(pool, one=3, two=3, three=3)
    since = len(pool.all_events)
    pool.kill("one")
    wait_for(lambda: len(pool.running()) == len(runs) and all(run[0] != "one" for run in pool.running()))
    assert_promoted(pool, "one", runs, copies, since)


@pytest.mark.slow
@pytest.mark.parametrize("outage", [0, 0.5], ids=["reset", "restarted-load-balancer"])
def test_a_mass_disconnect_interrupts_nothing(pool, relay, outage):
    def fault():
        relay.cut(reset=True)
        if outage:
            time.sleep(outage)
            relay.cut(reset=True)
        relay.heal()

    start(pool, *NAMES, QUORATE_SEEDS=relay.address)
    assert_undisturbed(pool, fault)


@pytest.mark.slow
@pytest.mark.parametrize("cluster", [{}], indirect=True, ids=["three-replicas"])
def test_a_kill_of_the_leader_interrupts_nothing(pool, cluster):
    def fault():
        cluster.wait_until_whole()
        cluster.kill(leader := cluster.leader())
        cluster.start(leader)

    start(pool, *NAMES)
    assert_undisturbed(pool, fault)


@pytest.mark.slow
def test_a_frozen_standby_is_not_promoted(pool, relay):
    start(pool, "one", QUORATE_SEEDS=relay.address)
    pool.put("a")
    pool.settle(one=1)
    start(pool, "two")
    set_standbys(pool, 1)
    runs, _ = settle(pool, one=1)
    pool.workers["two"].send_signal(signal.SIGSTOP)
    relay.cut(reset=True)
    time.sleep(1)
    assert pool.settle(one=1) == runs


@pytest.mark.slow
def test_standbys_avoid_the_owners_zone_and_workers_that_do_not_prepare(pool):
    start(pool, "one", "two", ZONE="east")
    start(pool, "three", ZONE="west")
    pool.start("plain", ZONE="west")
    wait_for(lambda: "plain" in pool.members())
    pool.put("abcdefgh")
    set_standbys(pool, 1)
    runs, copies = settle(pool, one=2, two=2, three=2, plain=2)
    assert {key for worker, key in copies if worker == "three"} == {run[1] for run in runs if run[0] in ("one", "two")}


@pytest.mark.slow
def test_copies_follow_the_policy_the_payload_and_a_delete(pool):
    start(pool, *NAMES)
    runs, _ = fill(pool)
    for count in (0, 2):
        set_standbys(pool, count)
        assert settle(pool, count, one=2, two=2, three=2)[0] == runs
    pool.put("a", "new")

    def payloads():
        return {event.worker: event.payload for event in pool.all_events if (event.what, event.key) == ("prepare", "a")}

    wait_for(lambda: payloads() == dict.fromkeys(NAMES, "new"))
    for key in KEYS:
        pool.call("DeletePoolItem", key=key)
    wait_for(lambda: not pool.running() and not pool.standbys())


@pytest.mark.slow
def test_a_rolling_restart_stops_an_owner_only_for_a_prepared_successor(pool):
    start(pool, *NAMES, mode="default")
    fill(pool)
    since = len(pool.all_events)
    for name in NAMES:
        pool.workers[name].terminate()
        assert pool.workers[name].wait(WAIT_SECONDS) == 0
        start(pool, name, mode="default")
    settle(pool, one=2, two=2, three=2)
    prepared_at, stopped_at = {}, {}
    for at, (worker, what, key, *_) in enumerate(pool.all_events):
        if what == "prepared":
            prepared_at[worker, key] = at
        elif what == "stop":
            stopped_at[key] = at
        elif what == "start" and at >= since:
            assert prepared_at[worker, key] < stopped_at[key]
    assert set(stopped_at) == set(KEYS)
