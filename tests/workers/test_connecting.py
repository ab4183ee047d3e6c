"""Obstacles between a seed's name and its replica."""

import asyncio
import socket
from contextlib import closing

import pytest
from pools import Pool
from relay import Relay
from replicas import HOST, Cluster

pytestmark = pytest.mark.slow
SECOND_HOST = "127.0.0.3"


@pytest.fixture(scope="module")
def cluster(built, tmp_path_factory):
    # The replica does not listen at its advertised address, so a worker must use its seed.
    with Cluster(built("quorate"), tmp_path_factory.mktemp("cluster"), "a", advertised="127.0.0.2") as cluster:
        yield cluster


@pytest.fixture
def assert_joins(cluster, program, tmp_path):
    """Runs a worker whose seed is a name with two addresses."""
    hosts = tmp_path / "hosts"
    hosts.write_text(f"{HOST} seed.test\n{SECOND_HOST} seed.test\n")
    with_hosts = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', hosts]

    def check(port, proxy=None):
        proxies = dict.fromkeys(["https_proxy", "HTTPS_PROXY", "http_proxy"], f"http://{proxy.address}" if proxy else "")
        with Pool(cluster, [*with_hosts, *program]) as pool:
            pool.put("a")
            pool.start("one", QUORATE_SEEDS=f"seed.test:{port}", no_proxy="", NO_PROXY="", **proxies)
            pool.settle(one=1)

    return check


def web_proxy(cluster, status):
    async def respond(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        if not status:
            await reader.read()
        writer.write(f"HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n".encode())

    return closing(Relay(cluster.seeds, before=respond))


def test_the_first_address_is_frozen(cluster, assert_joins):
    with socket.create_server((HOST, 0)) as frozen:
        port = frozen.getsockname()[1]
        with closing(Relay(cluster.seeds, SECOND_HOST, port)):
            assert_joins(port)


def test_the_first_address_loses_packets(cluster, assert_joins):
    # Linux ignores connection requests while a listener's backlog is full.
    with socket.create_server((HOST, 0), backlog=0) as full, socket.create_connection(full.getsockname()):
        port = full.getsockname()[1]
        with closing(Relay(cluster.seeds, SECOND_HOST, port)):
            assert_joins(port)


def test_every_handshake_is_slow(cluster, assert_joins):
    with closing(Relay(cluster.seeds, before=lambda *_: asyncio.sleep(8))) as relay:
        assert_joins(relay.address.split(":")[1])


@pytest.mark.parametrize("status", ["403 Forbidden", None], ids=["rejects", "hangs"])
def test_a_web_proxy_does_not_lead_to_the_cluster(cluster, assert_joins, status):
    with web_proxy(cluster, status) as proxy:
        assert_joins(cluster.seeds.split(":")[1], proxy)


@pytest.mark.parametrize("program", ["python", "go"], indirect=True)
def test_only_a_web_proxy_leads_to_the_cluster(cluster, assert_joins):
    with web_proxy(cluster, "200 OK") as proxy, socket.socket() as refusing:
        refusing.bind(("", 0))
        assert_joins(refusing.getsockname()[1], proxy)
