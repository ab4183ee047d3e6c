"""A worker or a command that cannot reach the leader goes through another replica."""

import contextlib
import json
import os
import re
import subprocess
from pathlib import Path

import pytest
from certificates import new_certificate
from pools import PROGRAMS, RELEASED_PROGRAMS, Pool
from quorate_worker import Login, Tls
from relay import Relay
from replicas import ENVIRONMENT, WAIT_SECONDS, Cluster, wait_for

pytestmark = pytest.mark.slow
# The replicas advertise `localhost`. For a worker, that name leads to this host, where the test can cut each link.
LINK_HOST = "127.0.0.3"
MTU = 1400


def cut_off(directory, *command):
    (directory / "hosts").write_text(f"{LINK_HOST} localhost\n")
    return ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', directory / "hosts", *command]


@pytest.fixture
def cut_off_program(program, tmp_path):
    return cut_off(tmp_path, *program)


@contextlib.contextmanager
def links_to(cluster, names):
    with contextlib.ExitStack() as stack:
        links = {name: Relay(cluster.addresses[name], LINK_HOST, cluster.members[name].client_port) for name in names}
        yield {name: stack.enter_context(contextlib.closing(link)) for name, link in links.items()}


def seed(cluster, name):
    return f"localhost:{cluster.members[name].client_port}"


def forwarders(cluster):
    pages = {name: cluster.fetch(name, "/metrics") for name in cluster.members}
    return [name for name, page in pages.items() if re.search(r"^quorate_forwarded_calls [1-9]", page, re.MULTILINE)]


@pytest.mark.parametrize("program", PROGRAMS + RELEASED_PROGRAMS, indirect=True)
@pytest.mark.parametrize("fault", ["silence", "mtu"])
def test_a_worker_keeps_its_items_on_each_path(built, cut_off_program, tmp_path, fault):
    with (
        Cluster(built("quorate"), tmp_path, flags=["--profile=region"], advertised="localhost") as cluster,
        links_to(cluster, "abc") as links,
        Pool(cluster, cut_off_program) as pool,
    ):
        cluster.wait_until_whole()
        pool.put("a")
        pool.start("one", ttl=10, QUORATE_SEEDS=seed(cluster, "a"))
        first, leader = pool.settle(one=1), cluster.leader()
        if fault == "mtu":
            links[leader].mtu = MTU
        else:
            links[leader].cut(reset=False)
        pool.put("b", payload="x" * 2 * MTU)
        assert first < pool.settle(one=2)

        forwarder = wait_for(lambda: len(found := forwarders(cluster)) == 1 and found[0])
        links[forwarder].cut(reset=fault == "mtu")
        pool.put("c", payload="x" * 2 * MTU)
        assert first < (forwarded := pool.settle(one=3))

        for link in links.values():
            link.heal()
        wait_for(lambda: not forwarders(cluster))
        pool.put("d")
        assert forwarded < pool.settle(one=4)


@pytest.fixture
def forwarded_port(built, tmp_path):
    """A cluster with client certificates and logins, and the variables of a client that reaches only one follower."""
    (ca, ca_key), (cert, key) = new_certificate(tmp_path, "replica"), new_certificate(tmp_path, "client")
    flags = ["--tls-cert", ca, "--tls-key", ca_key, "--tls-ca", ca, "--tls-client-ca", cert, "--require-login=true"]
    variables = {"QUORATE_TLS_CA": ca, "QUORATE_TLS_CERT": cert, "QUORATE_TLS_KEY": key, "no_proxy": "localhost"}
    client = {"tls": Tls(ca, cert, key), "login": Login("root", "secret")}
    with Cluster(built("quorate"), tmp_path, flags=flags, advertised="localhost", **client) as cluster:
        leader = cluster.leader()
        etcdctl = [Path(os.environ.get("QUORATE_ETCD_BIN", ""), "etcdctl"), "--cacert", ca, "--cert", cert, "--key", key]
        etcdctl += [f"--endpoints=https://{cluster.addresses[leader]}", f"--command-timeout={WAIT_SECONDS}s"]
        for command in ("user add root:secret", "user grant-role root root", "auth enable"):
            subprocess.run([*etcdctl, *command.split()], check=True, env=ENVIRONMENT)
        follower = min(cluster.members.keys() - {leader})
        with links_to(cluster, [follower]):
            yield cluster, variables | {"QUORATE_SEEDS": seed(cluster, follower), "QUORATE_USER": "root:secret"}


@pytest.mark.parametrize("program", PROGRAMS + RELEASED_PROGRAMS, indirect=True)
def test_one_forwarded_port_is_enough_for_a_worker(forwarded_port, cut_off_program):
    cluster, variables = forwarded_port
    with Pool(cluster, cut_off_program) as pool:
        pool.put("a")
        pool.start("one", **variables)
        before, leader = pool.settle(one=1), cluster.leader()
        cluster.kill(leader)
        cluster.start(leader)
        pool.put("b")
        assert before < pool.settle(one=2)


@pytest.mark.parametrize("binary", ["quorate", "released"])
def test_one_forwarded_port_is_enough_for_the_commands(built, forwarded_port, tmp_path, binary):
    cluster, variables = forwarded_port

    def run(*arguments, **changes):
        command = cut_off(tmp_path, built(binary), *arguments)
        options = {"env": ENVIRONMENT | variables | changes, "timeout": WAIT_SECONDS}
        return subprocess.run(command, check=True, capture_output=True, text=True, **options).stdout

    run("pool", "put", "shards", "first-key", "payload")
    assert "first-key" in run("pool", "items", "shards")
    replicas = json.loads(run("status", "--output=json"))["replicas"]
    assert sorted(replica["status"]["role"] for replica in replicas) == ["follower", "follower", "leader"]
    run("member", "list")
    if binary == "released":
        # It receives the backup, but cannot verify one of a later feature level.
        with pytest.raises(subprocess.CalledProcessError) as too_new:
            run("snapshot", "save", tmp_path / "backup.snap")
        assert "install the release that the other replicas run" in too_new.value.stderr
    else:
        run("snapshot", "save", tmp_path / "backup.snap")
    assert run("run", "--role", "r", "--", "echo", "HOLDS").split() == ["HOLDS"]
    successor = max(cluster.members.keys() - {cluster.leader()})
    run("leader", "transfer", "--to", successor)
    wait_for(lambda: cluster.leader() == successor)
    # The forwarding replica lends the call no rights of its own.
    with pytest.raises(subprocess.CalledProcessError) as denied:
        run("pool", "put", "shards", "second-key", "payload", QUORATE_USER="")
    assert "log" in denied.value.stderr
