"""Routers in a cluster with authentication. test_rights.py has the workers."""

import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from pools import Pool
from quorate_worker import Login
from replicas import ENVIRONMENT, WAIT_SECONDS, Cluster
from test_routers import assert_follows_a_put, router

pytestmark = pytest.mark.slow
LOGIN = {"QUORATE_USER": "worker:word"}


def etcdctl(cluster: Cluster, command: str, *flags: str) -> None:
    program = Path(os.environ.get("QUORATE_ETCD_BIN", ""), "etcdctl")
    timeouts = [f"--command-timeout={WAIT_SECONDS}s", f"--dial-timeout={WAIT_SECONDS}s"]
    subprocess.run([program, f"--endpoints={cluster.seeds}", *timeouts, *flags, *command.split()], check=True, env=ENVIRONMENT)


def grant(pool: Pool) -> None:
    etcdctl(pool.cluster, f"role grant-permission workers read /quorate/pools/{pool.name}", "--user=root:secret")


@pytest.fixture
def cluster(built: Callable[[str], str], tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(built("quorate"), tmp_path, login=Login("root", "secret")) as cluster:
        cluster.wait_until_whole()
        for command in ("user add root:secret", "user grant-role root root", "user add worker:word", "role add workers"):
            etcdctl(cluster, command)
        etcdctl(cluster, "user grant-role worker workers")
        etcdctl(cluster, "auth enable")
        yield cluster


@pytest.mark.parametrize("program", ["python", "go"], indirect=True)
def test_a_router_needs_the_permission(pool: Pool, cluster: Cluster, program: list[str], capfd: pytest.CaptureFixture[str]) -> None:
    with router(pool, program, **LOGIN) as owner:
        assert not owner("a")
    assert f"read /quorate/pools/{pool.name}" in capfd.readouterr().err
    grant(pool)
    pool.start("one", **LOGIN)
    with router(pool, program, **LOGIN) as owner:
        assert_follows_a_put(pool, owner, "a")
