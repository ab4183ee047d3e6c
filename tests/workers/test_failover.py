"""Faults of the replicas."""

import signal
import time

import pytest
from quorate.v1.pool_policy_pb2 import PoolPolicy, SetPoolPolicyRequest
from quorate.v1.pool_policy_pb2_grpc import PoolPoliciesStub
from replicas import WAIT_SECONDS, Cluster, block_on, wait_for


@pytest.fixture
def cluster(built, tmp_path):
    with Cluster(built("quorate"), tmp_path) as cluster:
        yield cluster


@pytest.mark.parametrize("fault", ["SIGKILL", *(pytest.param(s, marks=pytest.mark.slow) for s in ("SIGSTOP", "SIGTERM"))])
def test_a_failover_interrupts_no_run(pool, cluster, fault):
    pool.put("ab")
    leader = cluster.leader()
    # With this TTL, no missed keepalive tells the worker about a frozen leader.
    pool.start("one", ttl=600, QUORATE_SEEDS=cluster.addresses[leader])
    before = pool.settle(one=2)
    cluster.processes[leader].send_signal(signal.Signals[fault])
    pool.put("c")
    assert before < pool.settle(one=3)


@pytest.mark.slow
def test_sessions_are_renewed_across_repeated_failovers(pool, cluster):
    pool.put("ab")
    pool.start("one", ttl=15)
    pool.start("two", ttl=15)
    before = pool.settle(one=1, two=1)
    for _ in range(4):
        cluster.wait_until_whole()
        leader = cluster.leader()
        cluster.kill(leader)
        cluster.start(leader)
        time.sleep(4)
        assert pool.settle(one=1, two=1) == before


@pytest.mark.slow
@pytest.mark.parametrize(
    ("paused", "mode", "restart_grace_ms"),
    [(["one", "two"], "overlap", None), (["one"], "default", None), (["one"], "overlap", 60_000)],
    ids=["all", "default", "restart-grace"],
)
def test_paused_workers_keep_their_items_across_a_handover(pool, cluster, paused, mode, restart_grace_ms):
    pool.put("ab")
    request = SetPoolPolicyRequest(pool=pool.name, policy=PoolPolicy(restart_grace_ms=restart_grace_ms))
    block_on(lambda: PoolPoliciesStub(cluster.channel).SetPoolPolicy(request))
    for name in ("one", "two"):
        pool.start(name, ttl=600, mode=mode)
    before = pool.settle(one=1, two=1)
    cluster.wait_until_whole()

    for name in paused:
        pool.workers[name].send_signal(signal.SIGSTOP)
    leader = cluster.leader()
    cluster.processes[leader].send_signal(signal.SIGTERM)
    cluster.processes[leader].wait(WAIT_SECONDS)
    # This outlasts the grace of a worker that is taken for dead.
    time.sleep(5)
    assert set(pool.members()) == {"one", "two"}

    for name in paused:
        pool.workers[name].send_signal(signal.SIGCONT)
    pool.put("cd")
    assert before < pool.settle(one=2, two=2)


@pytest.mark.slow
def test_only_workers_that_allow_an_overlap_run_on_while_the_cluster_is_down(pool, cluster):
    pool.put("abc")
    pool.start("one", ttl=6)
    pool.start("two", ttl=6, mode="overlap")
    pool.start("three", ttl=6)
    kept = {run for run in pool.settle(one=1, two=1, three=1) if run[0] == "two"}
    for name in cluster.addresses:
        cluster.kill(name)
    wait_for(lambda: pool.running() == kept)
    time.sleep(2)
    assert pool.running() == kept
    for name in cluster.addresses:
        cluster.start(name)
    pool.settle(one=1, two=1, three=1)
    assert not any(worker.sick or worker.error for worker in pool.members().values())
