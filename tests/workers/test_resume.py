"""What a worker sends to a new leader."""

import re
import signal
import time
from functools import partial

import pytest
from quorate_worker import Pool
from replicas import block_on, wait_for

pytestmark = pytest.mark.slow
KEYS = [f"{number:0200}" for number in range(100)]
TTL = 12


def received_bytes(cluster, names):
    pattern = r"^etcd_network_client_grpc_received_bytes_total (\S+)"
    return sum(float(re.search(pattern, cluster.fetch(name, "/metrics"), re.MULTILINE)[1]) for name in names)


def fail_over(pool, meanwhile=lambda: None):
    """Returns the bytes that clients send until the leader would have stopped the runs that are not confirmed."""
    cluster = pool.cluster
    cluster.wait_until_whole()
    leader = cluster.leader()
    survivors = set(cluster.members) - {leader}
    before = received_bytes(cluster, survivors)
    cluster.kill(leader)
    meanwhile()
    cluster.start(leader)
    time.sleep(TTL / 2)
    return received_bytes(cluster, survivors) - before


@pytest.mark.parametrize("standbys", [0, 1])
def test_a_worker_reports_everything_only_if_the_cluster_disagrees(pool, standbys):
    items = Pool(pool.cluster.channel, pool.name)
    block_on(lambda: items.set_policy(standbys=standbys))
    for name in ("one", "two"):
        pool.start(name, *["prepares"] * standbys, ttl=TTL)
    wait_for(lambda: len(pool.members()) == 2)
    block_on(lambda: items.put_all((key, b"plain", 1) for key in KEYS))
    runs = pool.settle(one=50, two=50)
    wait_for(lambda: not standbys or len(pool.standbys()) == len(KEYS))
    assert fail_over(pool) < 5_000
    assert pool.settle(one=50, two=50) == runs

    # The paused worker misses the deletion of one of its runs, and of the other worker's, of which it may have a copy.
    deleted = {min(runs), max(runs)}

    def delete_and_continue():
        for _, key, _ in deleted:
            block_on(partial(items.delete, key))
        pool.workers["one"].send_signal(signal.SIGCONT)

    pool.workers["one"].send_signal(signal.SIGSTOP)
    # The cluster keeps a run until it has stopped, but drops a copy at once.
    assert (fail_over(pool, delete_and_continue) > 10_000) == bool(standbys)
    assert pool.settle(one=49, two=49) == runs - deleted
    wait_for(lambda: len(pool.standbys()) == 98 * standbys)
