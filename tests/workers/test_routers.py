"""The routing tables of Python and Go."""

import contextlib
import os
import select
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from pools import Pool
from quorate_worker import Login
from replicas import ENVIRONMENT, WAIT_SECONDS, Cluster, wait_for

pytestmark = pytest.mark.parametrize("program", ["python", "go"], indirect=True)


@contextlib.contextmanager
def router(pool, program, **variables):
    """Yields a function that returns a key's owner and token, or nothing if the router has exited."""
    if program[0] == sys.executable:
        program = [sys.executable, Path(__file__).with_name("router.py")]
    environment = {**ENVIRONMENT, "QUORATE_SEEDS": pool.cluster.seeds, **variables}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}

    def owner(key):
        with contextlib.suppress(BrokenPipeError):
            process.stdin.write(f"{key}\n".encode())
        assert select.select([process.stdout], [], [], WAIT_SECONDS)[0]
        return process.stdout.readline().decode().strip()

    with subprocess.Popen([*program, pool.name, "routes"], env=environment, **pipes) as process:
        try:
            yield owner
        finally:
            process.kill()


def assert_follows_a_put(pool, owner, key):
    pool.put([key], "plain")
    assert owner(key) == f"one {pool.items()[key].token}"


def test_a_router_follows_an_item(pool, program):
    with router(pool, program) as owner:
        assert owner("a") == owner("a" * 300) == "missing"
        pool.start("one", mode="overlap")
        assert_follows_a_put(pool, owner, "a")
        # The first successor has the same name, and so inherits the assignment.
        for dead, label, name in [("one", "again", "one"), ("again", "two", "two")]:
            before = owner("a")
            pool.kill(dead)
            pool.start(label, name=name, mode="overlap")
            wait_for(lambda before=before: owner("a") != before)
            assert owner("a") == f"{name} {pool.items()['a'].token}"
        pool.call("DeletePoolItem", key="a")
        wait_for(lambda: owner("a") == "missing")


def test_a_router_tries_each_replica_under_a_prefix_once(pool, program):
    pool.start("one")
    pool.put(["m", "m/b", "m0"], "plain")
    with router(pool, program) as owners:
        assert owners("m/") == "m/b"
        pool.put(["m/c", "m/a", "l/a", "m/é"], "plain")
        wait_for(lambda: owners("m/") == "m/a m/b m/c m/é")
        pool.call("DeletePoolItem", key="m/b")
        wait_for(lambda: owners("m/") == "m/a m/c m/é")
        pool.put(["m/b"], "plain")
        wait_for(lambda: owners("m/") == "m/a m/b m/c m/é")
        assert {owners("m/") for _ in range(20)} == {"m/a m/b m/c m/é"}


@pytest.mark.slow
def test_a_router_outlasts_frozen_replicas_and_a_stopped_cluster(pool, cluster, program):
    pool.start("one")
    with router(pool, program) as owner:
        assert_follows_a_put(pool, owner, "first")
        for name, process in cluster.processes.items():
            cluster.wait_until_whole()
            process.send_signal(signal.SIGSTOP)
            assert_follows_a_put(pool, owner, name)
            process.send_signal(signal.SIGCONT)
        before = owner("first")
        cluster.kill(*cluster.members)
        time.sleep(1)
        assert owner("first") == before
        cluster.start(*cluster.members)
        assert_follows_a_put(pool, owner, "last")


@pytest.mark.slow
def test_a_router_renews_its_token_and_a_wrong_password_is_rejected(built, program, tmp_path, capfd):
    options = {"flags": ["--auth-token-ttl=2"], "login": Login("root", "secret")}
    with Cluster(built("quorate"), tmp_path, **options) as cluster, Pool(cluster, program) as pool:
        pool.put("a")
        etcdctl = [Path(os.environ.get("QUORATE_ETCD_BIN", ""), "etcdctl"), f"--endpoints={cluster.seeds}"]
        for command in ("user add root:secret", "user grant-role root root", "auth enable"):
            subprocess.run([*etcdctl, f"--command-timeout={WAIT_SECONDS}s", *command.split()], check=True, env=ENVIRONMENT)
        pool.start("one", QUORATE_USER="root:secret")
        with router(pool, program, QUORATE_USER="root:secret") as owner:
            assert_follows_a_put(pool, owner, "b")
            time.sleep(5)
            assert_follows_a_put(pool, owner, "c")
        with router(pool, program, QUORATE_USER="root:wrong") as owner:
            assert not owner("a")
        assert "wrong user name or password" in capfd.readouterr().err
