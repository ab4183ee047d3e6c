"""The workers of the previous release keep their items in a rolling upgrade. `tests/full upgrade` runs this."""

import os
import signal
import subprocess
import time
from pathlib import Path

import launcher
import pytest
from pools import RELEASED_PROGRAMS, Pool
from quorate_worker import Login
from replicas import ENVIRONMENT, WAIT_SECONDS, Cluster, wait_for

pytestmark = pytest.mark.slow
ROLE_TTL = 10


@pytest.mark.parametrize("program", RELEASED_PROGRAMS, indirect=True)
def test_released_workers_keep_their_items_in_a_closed_cluster(built, program, tmp_path):
    with Cluster(built("released"), tmp_path, closed=True, scheme="http://") as cluster, Pool(cluster, program) as pool:
        cluster.wait_until_whole()
        pool.put("a")
        pool.start("one", QUORATE_USER=cluster.logins["worker"])
        status = [built("quorate"), "status", "--user", cluster.logins["operator"], "--seeds"]
        refused = subprocess.run([*status, cluster.seeds], capture_output=True, text=True, check=False, env=ENVIRONMENT)
        assert refused.returncode and "write http:// before the seeds" in refused.stderr
        subprocess.run([*status, f"http://{cluster.seeds}", f"--deadline-ms={WAIT_SECONDS}s"], check=True, env=ENVIRONMENT)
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
                subprocess.run([built("released"), *transfer, "--user", cluster.logins["operator"]], check=True, env=ENVIRONMENT)
                add_item()
        cluster.kill(cluster.leader())
        add_item()
        assert [event.what for event in pool.events] == len(runs) * ["start"]


@pytest.mark.parametrize("program", RELEASED_PROGRAMS, indirect=True)
def test_a_worker_and_a_role_with_a_login_outlast_the_upgrade(built, program, tmp_path):
    flags = ["--require-permissions=false"]
    with Cluster(built("released"), tmp_path, flags=flags, login=Login("root", "secret")) as cluster, Pool(cluster, program) as pool:
        cluster.wait_until_whole()
        etcdctl = [Path(os.environ["QUORATE_ETCD_BIN"], "etcdctl"), f"--endpoints={cluster.seeds}", f"--command-timeout={WAIT_SECONDS}s"]
        for command in ("user add root:secret", "user grant-role root root", "user add worker:word", "auth enable"):
            subprocess.run([*etcdctl, *command.split()], check=True, env=ENVIRONMENT)
        pool.put("a")
        pool.start("one", QUORATE_USER="worker:word")
        runs = pool.settle(one=1)
        role = ["run", "--role=r", f"--ttl={ROLE_TTL}s", f"--seeds={cluster.seeds}", "--user=worker:word"]
        cluster.spawn("role", [built("released"), *role, "--", "sh", "-c", "echo HOLDS; exec sleep 600"])
        wait_for(lambda: "HOLDS" in cluster.log("role").splitlines())

        cluster.server = [built("quorate"), "serve", *flags]
        for name in cluster.members:
            cluster.stop(name, by=signal.SIGTERM)
            cluster.start(name)
            launcher.wait_for("the replica", lambda name=name: cluster.fetch(name, "/readyz"), OSError)
        cluster.kill(cluster.leader())
        pool.put("b")
        assert runs < pool.settle(one=2)
        # A holder that was denied would have stopped by now.
        time.sleep(ROLE_TTL)
        assert cluster.processes["role"].poll() is None and "released the role" not in cluster.log("role")
        assert cluster.log("role").splitlines().count("HOLDS") == 1
