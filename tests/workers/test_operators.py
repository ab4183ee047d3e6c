"""Python and Go change a pool through an address for operators."""

import json
import subprocess

import launcher
import pytest
from quorate_worker import LeaderChannel, Pool
from replicas import ENVIRONMENT, HOST, WAIT_SECONDS, Cluster, block_on


@pytest.fixture
def cluster(built, tmp_path):
    with Cluster(built("quorate"), tmp_path) as cluster:
        cluster.operators = {name: f"{HOST}:{launcher.free_port()}" for name in cluster.members}
        cluster.stop(*cluster.members)
        for name, address in cluster.operators.items():
            cluster.start(name, operator_address=address)
        cluster.wait_until_whole()
        yield cluster


def test_a_followers_address_works_through_a_failover(cluster, built):
    leader = cluster.leader()
    seed = next(address for name, address in cluster.operators.items() if name != leader)

    def put_in_go(seeds, key):
        options = {"env": {**ENVIRONMENT, "QUORATE_SEEDS": seeds}, "timeout": WAIT_SECONDS, "text": True}
        item = json.dumps([{"Key": key}])
        return subprocess.run([built("go-worker"), "p", "put"], input=item, capture_output=True, check=False, **options)

    assert "serves only workers" in put_in_go(cluster.seeds, "denied").stderr
    channel = block_on(lambda: LeaderChannel(seed).__aenter__())
    try:
        pool = Pool(channel, "p")
        for when in ("before", "after"):
            if when == "after":
                cluster.kill(leader)
            block_on(lambda when=when: pool.put(f"python-{when}", b""))
            result = put_in_go(seed, f"go-{when}")
            assert result.returncode == 0, result.stderr
        keys = [item.key for item in block_on(pool.list)]
        assert keys == ["go-after", "go-before", "python-after", "python-before"]
    finally:
        block_on(channel.close)
