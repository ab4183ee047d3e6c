"""Workers with the least permission, while the replicas turn on `operator_address` and `require_permissions`."""

import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import grpc
import launcher
import pytest
from pools import PROGRAMS, RELEASED_PROGRAMS, Pool
from quorate.v1.pool_pb2 import PutPoolItemRequest
from quorate.v1.pool_pb2_grpc import PoolsStub
from quorate_worker import LeaderChannel, Login
from replicas import ENVIRONMENT, HOST, WAIT_SECONDS, Cluster, block_on

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("program", PROGRAMS + RELEASED_PROGRAMS, indirect=True)]
Built = Callable[[str], str]
ROOT = Login("root", "secret")


class RightsCluster(Cluster):
    """A cluster with authentication, which starts with both settings off."""

    def __init__(self, program: str, directory: Path) -> None:
        super().__init__(program, directory, login=ROOT)
        self.settings["require_permissions"] = "false"
        self.operator_addresses: dict[str, str] = {}

    def etcdctl(self, command: str) -> None:
        program = Path(os.environ.get("QUORATE_ETCD_BIN", ""), "etcdctl")
        flags = [f"--endpoints={self.addresses[self.leader()]}", "--user=root:secret", f"--command-timeout={WAIT_SECONDS}s"]
        subprocess.run([program, *flags, *command.split()], check=True, env=ENVIRONMENT)

    def add_worker_user(self, pool: str) -> None:
        self.etcdctl("role add worker")
        self.etcdctl(f"role grant-permission worker read /quorate/pools/{pool}")
        self.etcdctl("user add worker:word")
        self.etcdctl("user grant-role worker worker")

    def start_again(self, name: str) -> None:
        address = self.operator_addresses.get(name)
        self.start(name, operator_address=address, require_permissions="true" if address else "false")
        launcher.wait_for(f"{name} to be ready", lambda: self.fetch(name, "/readyz"), OSError)

    def turn_settings_on(self, name: str) -> None:
        self.stop(name, by=signal.SIGTERM)
        self.operator_addresses[name] = f"{HOST}:{launcher.free_port()}"
        self.start_again(name)
        block_on(self.channel.close)
        self.channel = block_on(lambda: LeaderChannel(",".join(self.operator_addresses.values()), login=ROOT).__aenter__())


async def put_item(address: str, login: Login, pool: str) -> None:
    async with LeaderChannel(address, login=login) as channel:
        await PoolsStub(channel).PutPoolItem(PutPoolItemRequest(pool=pool, key="denied"))


@pytest.fixture
def cluster(built: Built, tmp_path: Path) -> Iterator[RightsCluster]:
    with RightsCluster(built("quorate"), tmp_path) as cluster:
        cluster.wait_until_whole()
        for command in ("user add root:secret", "user grant-role root root", "auth enable"):
            cluster.etcdctl(command)
        yield cluster


def test_workers_keep_their_items_while_the_settings_are_turned_on(pool: Pool, cluster: RightsCluster) -> None:
    def kill_leader() -> None:
        leader = cluster.leader()
        cluster.kill(leader)
        cluster.start_again(leader)

    def check_workers() -> None:
        """Each worker still runs its items with the same tokens, and obeys a new order."""
        before = set(runs)
        count = len(before) // 2 + 1
        pool.put([f"a{count}", f"b{count}"])
        runs.update(pool.settle(one=count, two=count))
        assert runs == pool.running() > before

    runs: set[tuple[str, str, int]] = set()
    cluster.add_worker_user(pool.name)
    pool.start("one", QUORATE_USER="worker:word")
    pool.start("two", QUORATE_USER="worker:word")
    launcher.wait_for("both workers", lambda: len(pool.members()) == 2)
    check_workers()
    kill_leader()
    check_workers()
    for name in cluster.members:
        cluster.turn_settings_on(name)
        check_workers()
    kill_leader()
    check_workers()

    with pytest.raises(grpc.RpcError, match="serves only workers"):
        block_on(lambda: put_item(cluster.addresses["a"], ROOT, pool.name))
    with pytest.raises(grpc.RpcError, match="lacks a permission"):
        block_on(lambda: put_item(cluster.operator_addresses["a"], Login("worker", "word"), pool.name))

    # The least permission is also enough to drain, and to start.
    pool.workers["two"].terminate()
    assert pool.workers["two"].wait(WAIT_SECONDS) == 0
    pool.start("three", QUORATE_USER="worker:word")
    pool.settle(one=len(runs) // 2, three=len(runs) // 2)


def test_a_worker_without_the_permission_fails_at_its_start(pool: Pool, cluster: RightsCluster) -> None:
    cluster.add_worker_user("another")
    for name in cluster.members:
        cluster.turn_settings_on(name)
    pool.put("a")
    # With this TTL, a worker that retried would outlast the wait.
    worker = pool.start("one", ttl=600, stderr=subprocess.PIPE, QUORATE_USER="worker:word")
    assert f"/quorate/pools/{pool.name}" in worker.communicate(timeout=WAIT_SECONDS)[1]
    assert worker.returncode == 1
    assert not pool.members()
