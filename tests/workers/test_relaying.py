"""A worker that cannot reach the leader goes through another replica."""

import contextlib
import re

import pytest
from certificates import new_certificate
from pools import Pool
from quorate_worker import Tls
from relay import Relay
from replicas import Cluster, wait_for

pytestmark = pytest.mark.slow
# The replicas advertise `localhost`. For a worker, that name leads to this host, where the test can cut each link.
LINK_HOST = "127.0.0.3"
MTU = 1400


@pytest.fixture
def cut_off_program(program, tmp_path):
    (tmp_path / "hosts").write_text(f"{LINK_HOST} localhost\n")
    return ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', tmp_path / "hosts", *program]


@contextlib.contextmanager
def links_to(cluster, names):
    with contextlib.ExitStack() as stack:
        links = {name: Relay(cluster.addresses[name], LINK_HOST, cluster.members[name].client_port) for name in names}
        yield {name: stack.enter_context(contextlib.closing(link)) for name, link in links.items()}


def seed(cluster, name):
    return f"localhost:{cluster.members[name].client_port}"


def relays(cluster):
    pages = {name: cluster.fetch(name, "/metrics") for name in cluster.members}
    return [name for name, page in pages.items() if re.search(r"^quorate_relayed_connections [1-9]", page, re.MULTILINE)]


@pytest.mark.parametrize("fault", ["silence", "mtu"])
def test_a_strict_worker_keeps_its_items_on_each_path(built, cut_off_program, tmp_path, fault):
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

        relay = wait_for(lambda: len(found := relays(cluster)) == 1 and found[0])
        links[relay].cut(reset=fault == "mtu")
        pool.put("c", payload="x" * 2 * MTU)
        assert first < (relayed := pool.settle(one=3))

        for link in links.values():
            link.heal()
        wait_for(lambda: not relays(cluster))
        pool.put("d")
        assert relayed < pool.settle(one=4)


def test_one_follower_is_enough_with_client_certificates(built, cut_off_program, tmp_path):
    (ca, ca_key), (cert, key) = new_certificate(tmp_path, "replica"), new_certificate(tmp_path, "client")
    flags = ["--tls-cert", ca, "--tls-key", ca_key, "--tls-ca", ca, "--tls-client-ca", cert, "--require-login=true"]
    variables = {"QUORATE_TLS_CA": ca, "QUORATE_TLS_CERT": cert, "QUORATE_TLS_KEY": key, "no_proxy": "localhost"}
    with Cluster(built("quorate"), tmp_path, flags=flags, advertised="localhost", tls=Tls(ca, cert, key)) as cluster:
        leader = cluster.leader()
        follower = min(cluster.members.keys() - {leader})
        with links_to(cluster, [follower]), Pool(cluster, cut_off_program) as pool:
            pool.put("a")
            pool.start("one", QUORATE_SEEDS=seed(cluster, follower), **variables)
            before = pool.settle(one=1)
            cluster.kill(leader)
            cluster.start(leader)
            pool.put("b")
            assert before < pool.settle(one=2)
