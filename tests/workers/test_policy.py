"""What a worker keeps when it loses its connection or its session."""

import signal
import time

import pytest
from quorate.v1.pool_policy_pb2 import PoolPolicy, SetPoolPolicyRequest
from quorate.v1.pool_policy_pb2_grpc import PoolPoliciesStub
from replicas import block_on, wait_for

pytestmark = pytest.mark.slow


def test_a_drain_outlasts_a_session_but_not_a_process(pool):
    pool.put("ab")
    one = pool.start("one", ttl=3)
    pool.start("two")
    pool.settle(one=1, two=1)
    pool.call("DrainPoolWorker", name="one", draining=True)
    pool.settle(two=2)
    one.send_signal(signal.SIGSTOP)
    wait_for(lambda: "one" not in pool.members())
    one.send_signal(signal.SIGCONT)
    assert wait_for(lambda: pool.members().get("one")).draining
    pool.kill("one")
    pool.start("one")
    pool.settle(one=1, two=1)


@pytest.mark.parametrize("program", ["python"], indirect=True)
def test_a_worker_keeps_its_items_for_the_grace_of_its_pool(pool):
    request = SetPoolPolicyRequest(pool=pool.name, policy=PoolPolicy(restart_grace_ms=6000))
    block_on(lambda: PoolPoliciesStub(pool.cluster.channel).SetPoolPolicy(request))
    pool.put("ab")
    pool.start("one", mode="overlap", ttl=600)
    pool.start("two")
    pool.settle(one=1, two=1)
    began = time.monotonic()
    pool.kill("one")
    pool.settle(two=2)
    assert time.monotonic() - began >= 6
