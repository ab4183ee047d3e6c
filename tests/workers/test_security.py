"""A cluster that requires client certificates and logins."""

import contextlib
import http.client
import os
import re
import signal
import ssl
import subprocess
import time
from pathlib import Path

import pytest
from certificates import new_certificate
from quorate_worker import Login, Pool, Tls
from replicas import ENVIRONMENT, WAIT_SECONDS, Cluster, block_on, wait_for

pytestmark = pytest.mark.slow
TOKEN_TTL = 6


@pytest.fixture(scope="module")
def cluster(built, tmp_path_factory):
    directory = tmp_path_factory.mktemp("cluster")
    (ca, ca_key), (cert, key) = new_certificate(directory, "replica"), new_certificate(directory, "client")
    flags = ["--tls-cert", ca, "--tls-key", ca_key, "--tls-ca", ca, "--tls-client-ca", cert]
    flags += ["--require-permissions=false", f"--auth-token-ttl={TOKEN_TTL}"]
    client = {"tls": Tls(ca, cert, key), "login": Login("root", "secret")}
    with Cluster(built("quorate"), directory, flags=flags, **client) as cluster:
        cluster.tls = {"QUORATE_TLS_CA": ca, "QUORATE_TLS_CERT": cert, "QUORATE_TLS_KEY": key}
        etcdctl = [Path(os.environ.get("QUORATE_ETCD_BIN", ""), "etcdctl"), "--cacert", ca, "--cert", cert, "--key", key]
        etcdctl += [f"--endpoints=https://{cluster.addresses[cluster.leader()]}", f"--command-timeout={WAIT_SECONDS}s"]
        for command in ("user add root:secret", "user grant-role root root", "user add worker:word", "auth enable"):
            subprocess.run([*etcdctl, *command.split()], check=True, env=ENVIRONMENT)
        cluster.etcdctl = [*etcdctl, "--user=root:secret"]
        yield cluster


def logins(cluster, name):
    files = [cluster.tls[f"QUORATE_TLS_{kind}"] for kind in ("CA", "CERT", "KEY")]
    context = ssl.create_default_context(cafile=files[0])
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_cert_chain(*files[1:])
    with contextlib.closing(http.client.HTTPSConnection(cluster.addresses[name], context=context)) as connection:
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith("grpc_server_handled_total") and '"Authenticate"' in line)


@pytest.mark.parametrize("is_paused", [False, True])
def test_a_worker_logs_in_at_the_next_leader_only_if_it_could_not_renew_its_token(pool, cluster, tmp_path, is_paused):
    (tmp_path / "password").write_text("word\n")
    pool.put("a")
    pool.start("one", ttl=600, QUORATE_USER="worker", QUORATE_PASSWORD_FILE=tmp_path / "password", **cluster.tls)
    before = pool.settle(one=1)
    if is_paused:
        pool.workers["one"].send_signal(signal.SIGSTOP)
    time.sleep(TOKEN_TTL + 1)
    leader = cluster.leader()
    survivors = {name: logins(cluster, name) for name in cluster.members if name != leader}
    cluster.kill(leader)
    pool.workers["one"].send_signal(signal.SIGCONT)
    cluster.start(leader)
    block_on(lambda: Pool(cluster.channel, pool.name).put_all([("b", b"plain", 1)]))
    assert before < pool.settle(one=2)
    assert any(logins(cluster, name) > earlier for name, earlier in survivors.items()) == is_paused


def test_a_worker_notices_a_new_password_before_the_next_failover(pool, cluster, tmp_path):
    def set_password(command, password):
        (tmp_path / "password").write_text(password)
        command = [*cluster.etcdctl, "user", command, pool.name, "--interactive=false"]
        subprocess.run(command, input=password, text=True, check=True, env=ENVIRONMENT)

    set_password("add", "old")
    pool.put("a")
    pool.start("one", ttl=600, QUORATE_USER=pool.name, QUORATE_PASSWORD_FILE=tmp_path / "password", **cluster.tls)
    before = pool.settle(one=1)
    # The pause separates the worker's login from that of etcdctl.
    pool.workers["one"].send_signal(signal.SIGSTOP)
    set_password("passwd", "new")
    earlier = sum(logins(cluster, name) for name in cluster.members)
    pool.workers["one"].send_signal(signal.SIGCONT)
    wait_for(lambda: sum(logins(cluster, name) for name in cluster.members) > earlier)
    assert pool.settle(one=1) == before
    assert not any(re.search(f"failed login.*{pool.name}", cluster.log(name)) for name in cluster.members)


@pytest.mark.parametrize(
    ("login", "message"),
    [
        ({"QUORATE_USER": "worker:wrong"}, "wrong user name or password; a stored user needs"),
        ({"QUORATE_USER": "quorate-worker:wrong"}, "`quorate secret password worker`"),
        ({}, "needs a login; set QUORATE_USER"),
    ],
)
def test_a_rejected_login_is_final_at_startup(pool, cluster, login, message):
    worker = pool.start("one", stderr=subprocess.PIPE, **login, **cluster.tls)
    assert message in worker.communicate(timeout=WAIT_SECONDS)[1]
    assert worker.returncode == 1


def test_a_worker_explains_that_it_does_not_trust_the_replicas(pool, cluster, tmp_path):
    tls = {**cluster.tls, "QUORATE_TLS_CA": cluster.tls["QUORATE_TLS_CERT"]}
    with (tmp_path / "errors").open("w") as errors:
        pool.start("one", stderr=errors, QUORATE_USER="worker:word", **tls)
    wait_for(lambda: "certificate" in (tmp_path / "errors").read_text().lower())
    assert not pool.members()
