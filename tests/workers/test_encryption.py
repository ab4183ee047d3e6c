"""A built-in login brings its own TLS, in every client."""

import json
import ssl
import subprocess
import urllib.error
import urllib.request
from pathlib import Path

import launcher
import pytest
from pools import Pool
from replicas import ENVIRONMENT, HOST, WAIT_SECONDS, Cluster, wait_for


@pytest.fixture(scope="module")
def cluster(built, tmp_path_factory):
    with Cluster(built("quorate"), tmp_path_factory.mktemp("cluster"), closed=True) as cluster:
        cluster.wait_until_whole()
        yield cluster


def has_plaintext_worker(built, cluster):
    command = [built("quorate"), "clients", "--output=json", "--seeds", cluster.seeds, "--user", cluster.logins["operator"]]
    rows = map(json.loads, subprocess.check_output(command, env=ENVIRONMENT).splitlines())
    return any(row["plaintext"] for row in rows if row["user"] == "quorate-worker")


def test_a_worker_needs_no_setting_for_tls(built, pool, cluster):
    pool.put("a")
    pool.start("one", QUORATE_USER=cluster.logins["worker"] + "\n")
    pool.settle(one=1)
    assert not has_plaintext_worker(built, cluster)


@pytest.mark.parametrize("is_operators", [False, True])
def test_a_wrong_password_is_final_at_startup(pool, cluster, is_operators):
    password = cluster.logins["operator"].partition(":")[2] if is_operators else "wrong"
    worker = pool.start("one", stderr=subprocess.PIPE, QUORATE_USER=f"quorate-worker:{password}")
    assert "`quorate secret password worker`" in worker.communicate(timeout=WAIT_SECONDS)[1]
    assert worker.returncode == 1


def test_a_seed_of_another_cluster_is_skipped(built, pool, cluster, tmp_path):
    with Cluster(built("quorate"), tmp_path, closed=True) as other:
        other.wait_until_whole()
        pool.put("a")
        seeds = f"{other.seeds},{cluster.addresses['a']}"
        pool.start("one", QUORATE_USER=cluster.logins["worker"], QUORATE_SEEDS=seeds)
        pool.settle(one=1)


def test_a_seed_with_http_asks_for_plaintext(built, program, tmp_path):
    with Cluster(built("quorate"), tmp_path, names="a", closed=True) as cluster, Pool(cluster, program) as pool:
        pool.put("a")
        log = Path(tmp_path, "worker.log")
        with log.open("w") as stderr:
            pool.start("one", stderr=stderr, QUORATE_USER=cluster.logins["worker"], QUORATE_SEEDS=f"http://{cluster.seeds}")
        pool.settle(one=1)
        wait_for(lambda: has_plaintext_worker(built, cluster))


@pytest.fixture(scope="module")
def ca(built, cluster):
    file = cluster.directory / "quorate.crt"
    file.write_bytes(subprocess.check_output([built("quorate"), "secret", "ca", "--secret-file", cluster.directory / "secret"]))
    return file


def post(url, body, context=None, **headers):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    with opener.open(urllib.request.Request(url, json.dumps(body).encode(), headers), timeout=WAIT_SECONDS) as response:
        return json.load(response)


def list_members(url, cluster, context=None):
    name, password = cluster.logins["operator"].split(":")
    token = post(f"{url}/v3/auth/authenticate", {"name": name, "password": password}, context)["token"]
    return post(f"{url}/v3/cluster/member/list", {}, context, Authorization=token)["members"]


@pytest.mark.parametrize("scheme", ["https", "http"])
def test_the_members_urls_keep_a_client_on_tls(cluster, ca, scheme):
    members = list_members(f"{scheme}://{cluster.addresses['a']}", cluster, ssl.create_default_context(cafile=ca))
    assert {url.split(":")[0] for member in members for url in member["clientURLs"]} == {scheme}


@pytest.mark.parametrize("flag", ["--tls-ca", "--password-file"])
def test_the_proxy_uses_tls_and_lends_no_login(built, cluster, ca, tmp_path, flag):
    (tmp_path / "password").write_text(cluster.logins["worker"].split(":")[1])
    file, address = ca if flag == "--tls-ca" else tmp_path / "password", f"{HOST}:{launcher.free_port()}"
    cluster.spawn(f"proxy{flag}", [built("quorate"), "proxy", "--seeds", cluster.seeds, "--listen", address, flag, file])
    assert launcher.wait_for("the proxy", lambda: list_members(f"http://{address}", cluster), OSError)
    with pytest.raises(urllib.error.HTTPError) as denial:
        post(f"http://{address}/v3/kv/put", {"key": "YQ=="})
    assert "user name is empty" in json.load(denial.value)["message"]
