"""The three clients and the commands reach a cluster only through HAProxy or nginx. `tests/full balancers` runs this."""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import grpc
import launcher
import pytest
from balancer import BALANCING, SHIPPED, Balancer, behind_wall
from certificates import new_certificate
from pools import Pool
from quorate.v1.pool_pb2 import ListPoolWorkersRequest
from quorate.v1.pool_pb2_grpc import PoolsStub
from quorate_worker import Tls
from replicas import ENVIRONMENT, WAIT_SECONDS, Cluster, block_on, wait_for

pytestmark = pytest.mark.slow
HERE = Path(__file__).parent
# Longer than the grace of a broken stream.
CALM_SECONDS = 2


class Clients(contextlib.ExitStack):
    """A worker in each language, with a pool of its own."""

    def __init__(self, built, cluster, variables):
        super().__init__()
        self.built, self.cluster, self.variables, self.pools = built, cluster, variables, []
        if cluster.logins:
            self.variables = variables | {"QUORATE_USER": cluster.logins["worker"]}

    def start_workers(self, **variables):
        for program in ([self.built("rust-worker")], [sys.executable, HERE / "worker.py"], [self.built("go-worker")]):
            pool = self.enter_context(Pool(self.cluster, behind_wall(self.cluster.directory, *program)))
            pool.put("a")
            pool.start("one", ttl=10, **self.variables | variables)
            self.pools.append(pool)
        self.check_workers()

    def check_workers(self):
        """Each worker takes one more item, and has never stopped one."""
        for pool in self.pools:
            count = len(pool.items()) + 1
            pool.put([str(count)])
            pool.settle(one=count)
            assert [event.what for event in pool.events] == count * ["start"]

    def spawn(self, name, *command):
        return self.cluster.spawn(name, behind_wall(self.cluster.directory, *command), env=ENVIRONMENT | self.variables)

    def run(self, *command):
        command = behind_wall(self.cluster.directory, *command)
        return subprocess.check_output(command, env=ENVIRONMENT | self.variables, text=True, timeout=WAIT_SECONDS)

    def hold_role(self):
        self.spawn("role", self.built("quorate"), "run", "--role", "r", "--", "sh", "-c", "echo HOLDS; exec sleep 600")
        wait_for(self.role_starts)

    def role_starts(self):
        return self.cluster.log("role").splitlines().count("HOLDS")


def restart(cluster, name, by):
    cluster.stop(name, by=by)
    time.sleep(0.5)
    cluster.start(name)
    launcher.wait_for("the replica", lambda: cluster.fetch(name, "/readyz"), OSError)
    time.sleep(CALM_SECONDS)


def shard_counts(cluster):
    listed = block_on(lambda: PoolsStub(cluster.channel).ListPoolWorkers(ListPoolWorkersRequest(pool="shards")))
    return [worker.items for worker in listed.workers]


@pytest.mark.parametrize("balancing", BALANCING)
@pytest.mark.parametrize("security", ["plain", "tls"])
@pytest.mark.parametrize("file", sorted(path.name for path in SHIPPED.iterdir()))
def test_reloads_restarts_and_a_kill_lose_nothing(built, tmp_path, file, security, balancing):
    def jobs(*names):
        return sorted(job for name in names for job in re.findall(r"job-\w+-\d+$", cluster.log(name), re.MULTILINE))

    with (
        Cluster(built("scheduler"), tmp_path, advertised="localhost", closed=True) as cluster,
        Balancer(cluster, file, balancing, security == "tls") as balancer,
        Clients(built, cluster, balancer.variables) as clients,
    ):
        cluster.wait_until_whole()
        clients.spawn("rust", built("scheduler"), "worker", "rust")
        clients.spawn("python", sys.executable, HERE.parents[1] / "examples/scheduler/python/worker.py", "python")
        clients.spawn("go", built("scheduler-go-worker"), "go")
        clients.start_workers()
        clients.hold_role()
        # A job runs again if its shard moves.
        wait_for(lambda: len(counts := shard_counts(cluster)) == 3 and max(counts) - 1 <= min(counts) > 0)
        loop = 'n=0; until [ -e "$1" ]; do n=$((n+1)); "$0" submit job-rust-$n; echo job-rust-$n; sleep 0.2; done'
        submitters = [
            clients.spawn("from-python", sys.executable, HERE / "submitter.py", tmp_path / "done"),
            clients.spawn("from-rust", "sh", "-ec", loop, built("scheduler"), tmp_path / "done"),
        ]
        wait_for(lambda: jobs("from-python") and jobs("from-rust"))

        balancer.reload()
        time.sleep(CALM_SECONDS)
        for name in cluster.members:
            restart(cluster, name, signal.SIGTERM)
        balancer.reload()
        restart(cluster, cluster.leader(), signal.SIGKILL)

        (tmp_path / "done").touch()
        assert [submitter.wait(WAIT_SECONDS) for submitter in submitters] == [0, 0]
        wait_for(lambda: set(jobs("rust", "python", "go")) >= set(jobs("from-python", "from-rust")))
        clients.check_workers()
        with pytest.raises(subprocess.CalledProcessError):
            clients.run("env", "-u", "QUORATE_USER", built("quorate"), "pool", "list")
        status = json.loads(clients.run(built("quorate"), "status", "--output=json", f"--user={cluster.logins['operator']}"))
        assert sorted(replica["status"]["role"] for replica in status["replicas"]) == ["follower", "follower", "leader"]
        assert jobs("rust", "python", "go") == jobs("from-python", "from-rust")
        assert clients.role_starts() == 1


@pytest.mark.parametrize("file", ["haproxy-tcp.cfg", "haproxy-http2.cfg"])
def test_the_loss_of_one_of_two_proxies_and_a_restart_of_the_other_end_no_session(built, tmp_path, file):
    with (
        Cluster(built("quorate"), tmp_path, advertised="localhost", closed=True) as cluster,
        Balancer(cluster, file) as one,
        Balancer(cluster, "nginx-tcp.conf") as other,
        Clients(built, cluster, one.variables) as clients,
    ):
        cluster.wait_until_whole()
        for _ in range(2):
            clients.start_workers(QUORATE_SEEDS=",".join(each.variables["QUORATE_SEEDS"] for each in (one, other)))
        other.kill()
        time.sleep(CALM_SECONDS)
        clients.check_workers()
        one.kill()
        time.sleep(CALM_SECONDS)
        one.start()
        clients.check_workers()


def test_workers_leave_a_frozen_replica(built, tmp_path):
    with (
        Cluster(built("quorate"), tmp_path, advertised="localhost", closed=True) as cluster,
        Balancer(cluster, "haproxy-tcp.cfg") as balancer,
        Clients(built, cluster, balancer.variables) as clients,
    ):
        cluster.wait_until_whole()
        clients.start_workers()
        for name in cluster.members:
            cluster.processes[name].send_signal(signal.SIGSTOP)
            # Longer than the workers' TTL.
            time.sleep(13)
            clients.check_workers()
            cluster.processes[name].send_signal(signal.SIGCONT)
            time.sleep(CALM_SECONDS)


def test_a_forwarded_call_has_the_rights_of_its_clients_certificate(built, tmp_path):
    # The replicas' own certificate names root, so a leader that authorized the follower would allow everything.
    (ca, ca_key), (cert, key) = new_certificate(tmp_path, "root"), new_certificate(tmp_path, "ann")
    (tmp_path / "clients.crt").write_text(Path(ca).read_text() + Path(cert).read_text())
    flags = ["--tls-cert", ca, "--tls-key", ca_key, "--tls-ca", ca, "--tls-client-ca", tmp_path / "clients.crt"]
    flags += ["--auth-client-cert-user=true"]
    root, ann = Tls(ca, ca, ca_key), Tls(ca, cert, key)
    with Cluster(built("quorate"), tmp_path, flags=flags, advertised="localhost", tls=root) as cluster:
        leader = cluster.leader()
        etcdctl = [Path(os.environ["QUORATE_ETCD_BIN"], "etcdctl"), "--cacert", ca, "--cert", ca, "--key", ca_key]
        grants = ("role add workers", "role grant-permission workers read --prefix /quorate/pools/", "user grant-role ann workers")
        for command in ("user add root:secret", "user grant-role root root", "user add ann:word", *grants, "auth enable"):
            subprocess.run([*etcdctl, f"--endpoints=https://{cluster.addresses[leader]}", *command.split()], check=True, env=ENVIRONMENT)

        def code(tls, name, method):
            with grpc.secure_channel(cluster.addresses[name], tls.credentials()) as channel:
                return channel.unary_unary(method).future(b"", metadata=[("quorate-forward", "leader")]).code().name

        for name in cluster.members:
            assert code(root, name, "/quorate.v1.PendingMembers/List") == "OK"
            assert code(ann, name, "/quorate.v1.PendingMembers/List") == "UNAUTHENTICATED"
            assert code(ann, name, "/etcdserverpb.Auth/UserList") == "PERMISSION_DENIED"
            assert code(root, name, "/quorate.peer.v1.Peer/Identify") == "UNIMPLEMENTED"

        variables = {"QUORATE_TLS_CA": ca, "QUORATE_TLS_CERT": cert, "QUORATE_TLS_KEY": key}
        with Balancer(cluster, "haproxy-tcp.cfg") as balancer, Clients(built, cluster, balancer.variables | variables) as clients:
            clients.start_workers()
            cluster.kill(leader)
            clients.check_workers()


def test_clients_and_replicas_of_the_previous_release_work_beside_new_ones(built, tmp_path):
    with (
        Cluster(built("released"), tmp_path, advertised="localhost") as cluster,
        Balancer(cluster, "haproxy-tcp.cfg") as balancer,
        Clients(built, cluster, balancer.variables) as clients,
    ):
        cluster.wait_until_whole()
        clients.start_workers()
        cluster.server = [built("quorate"), "serve"]
        for upgraded in cluster.members:
            restart(cluster, upgraded, signal.SIGTERM)
            for leader in cluster.members:
                transfer = [built("quorate"), "leader", "transfer", "--to", leader, "--seeds", cluster.seeds]
                subprocess.run(transfer, check=True, env=ENVIRONMENT)
                for program in ("released", "quorate"):
                    clients.run(built(program), "pool", "put", "other", "key", "payload", "--weight", "1")
                clients.check_workers()
