"""The core of the protocol is enough for a worker."""

import signal
import sys
from pathlib import Path

import pytest
from pools import Pool
from replicas import WAIT_SECONDS, Cluster, wait_for

WORKER = [sys.executable, Path(__file__).parents[2] / "examples/reference-worker/worker.py"]


@pytest.fixture
def pool(built, tmp_path):
    with Cluster(built("quorate"), tmp_path) as cluster, Pool(cluster, WORKER) as pool:
        cluster.wait_until_whole()
        yield pool


def test_it_keeps_its_items_when_the_leader_is_killed_and_hands_them_over(pool):
    pool.put("ab")
    one = pool.start("one", ttl=20)
    before = pool.settle(one=2)
    pool.cluster.kill(pool.cluster.leader())
    pool.put("c")
    assert before < pool.settle(one=3)
    one.terminate()
    assert one.wait(WAIT_SECONDS) == 0
    assert not pool.members()
    pool.start("two")
    pool.settle(two=3)


def test_it_leaves_although_no_replica_responds(pool):
    pool.put("a")
    one = pool.start("one", ttl=3)
    pool.settle(one=1)
    for name in pool.cluster.members:
        pool.cluster.kill(name)
    one.send_signal(signal.SIGINT)
    assert one.wait(WAIT_SECONDS) == 0


@pytest.mark.slow
def test_it_keeps_its_items_while_each_replica_freezes(pool):
    pool.put("a")
    pool.start("one", ttl=20)
    before = pool.settle(one=1)
    for count, name in enumerate(pool.cluster.members, start=2):
        pool.cluster.processes[name].send_signal(signal.SIGSTOP)
        pool.put([name + "-frozen"])
        assert before < pool.settle(one=count)
        pool.cluster.processes[name].send_signal(signal.SIGCONT)
        pool.cluster.wait_until_whole()


@pytest.mark.slow
def test_it_stops_at_its_deadline_and_joins_again_after_it_was_fenced(pool):
    pool.put("a")
    one = pool.start("one", ttl=3)
    before = pool.settle(one=1)
    for process in pool.cluster.processes.values():
        process.send_signal(signal.SIGSTOP)
    wait_for(lambda: not pool.running())
    one.send_signal(signal.SIGSTOP)
    for process in pool.cluster.processes.values():
        process.send_signal(signal.SIGCONT)
    wait_for(lambda: not pool.members())
    one.send_signal(signal.SIGCONT)
    assert pool.settle(one=1) != before
