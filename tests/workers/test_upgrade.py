"""The workers of the previous release keep their items in a rolling upgrade. `tests/full upgrade` runs this."""

import signal
import subprocess

import launcher
import pytest
from pools import RELEASED_PROGRAMS, Pool
from replicas import ENVIRONMENT, WAIT_SECONDS, Cluster

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("program", RELEASED_PROGRAMS, indirect=True)
def test_released_workers_keep_their_items(built, program, tmp_path):
    with Cluster(built("released"), tmp_path) as cluster, Pool(cluster, program) as pool:
        cluster.wait_until_whole()
        pool.put("a")
        pool.start("one")
        runs = pool.settle(one=1)

        def add_item():
            nonlocal runs
            before, count = runs, len(runs) + 1
            pool.put([str(count)])
            runs = pool.settle(one=count)
            assert before < runs

        cluster.server = [built("quorate"), "serve"]
        for upgraded in cluster.members:
            cluster.stop(upgraded, by=signal.SIGTERM)
            cluster.start(upgraded)
            launcher.wait_for("the replica", lambda name=upgraded: cluster.fetch(name, "/readyz"), OSError)
            # Each release takes over from the other.
            for leader in cluster.members:
                transfer = ["leader", "transfer", "--to", leader, "--seeds", cluster.seeds, f"--deadline-ms={WAIT_SECONDS}s"]
                subprocess.run([built("released"), *transfer], check=True, env=ENVIRONMENT)
                add_item()
        cluster.kill(cluster.leader())
        add_item()
        assert [event.what for event in pool.events] == len(runs) * ["start"]
