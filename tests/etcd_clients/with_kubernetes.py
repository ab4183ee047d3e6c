"""kube-apiserver starts on Quorate, keeps a watch when Quorate's leader is killed, and follows a recovery that loses writes."""

import json
import secrets
import ssl
import subprocess
import urllib.request

from launcher import TIMEOUT_SECONDS, free_port, wait_for

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"


def run(cluster):
    directory, port, token = cluster.directory, free_port(), secrets.token_hex()
    (directory / "tokens").write_text(f"{token},admin,admin,system:masters\n")
    key = directory / "key"
    subprocess.run(["openssl", "genrsa", "-out", key], check=True, capture_output=True)
    flags = {
        "etcd-servers": ",".join(cluster.urls()),
        "bind-address": "127.0.0.1",
        "advertise-address": "127.0.0.1",
        "secure-port": port,
        # The default one rejects a loopback address.
        "endpoint-reconciler-type": "none",
        "cert-dir": directory,
        "token-auth-file": directory / "tokens",
        "service-cluster-ip-range": "10.96.0.0/24",
        "service-account-issuer": "https://127.0.0.1",
        "service-account-key-file": key,
        "service-account-signing-key-file": key,
    }
    cluster.spawn("kube-apiserver", ["kube-apiserver", *(f"--{name}={value}" for name, value in flags.items())])

    def call(path, body=None):
        https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=directory / "apiserver.crt"))
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"https://127.0.0.1:{port}{path}", data, headers)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), https)
        return opener.open(request, timeout=TIMEOUT_SECONDS)

    wait_for("kube-apiserver", lambda: call("/readyz").read(), OSError)
    wait_for("the default namespace", lambda: call("/api/v1/namespaces/default").read(), OSError)
    version = json.load(call(CONFIG_MAPS))["metadata"]["resourceVersion"]
    watch = call(f"{CONFIG_MAPS}?watch=true&resourceVersion={version}")
    for number in range(20):
        if number == 10:
            survivor = cluster.kill_leader()
            # A write sent on the dead connection would have an unknown outcome, so a read finds a live one first.
            call(f"{CONFIG_MAPS}/map-0").read()
        name = f"map-{number}"
        created = json.load(call(CONFIG_MAPS, {"metadata": {"name": name}}))
        assert json.loads(watch.readline()) == {"type": "ADDED", "object": created}, name
    assert len(json.load(call(CONFIG_MAPS))["items"]) == 20

    def cached_names():
        """From the API server's cache, which only its watch of Quorate updates."""
        return {item["metadata"]["name"] for item in json.load(call(f"{CONFIG_MAPS}?resourceVersion=0"))["items"]}

    cluster.recover_from(survivor)
    wait_for("a read", lambda: call(f"{CONFIG_MAPS}/map-0").read(), OSError)
    recovered = json.load(call(CONFIG_MAPS, {"metadata": {"name": "recovered"}}))
    assert int(recovered["metadata"]["resourceVersion"]) > int(created["metadata"]["resourceVersion"])
    kept = {f"map-{number}" for number in range(10)}
    wait_for("the cache to be read again", lambda: cached_names() == kept | {"recovered"}, OSError)
    watch = call(f"{CONFIG_MAPS}?watch=true&resourceVersion={json.load(call(CONFIG_MAPS))['metadata']['resourceVersion']}")
    created = json.load(call(CONFIG_MAPS, {"metadata": {"name": "watched"}}))
    assert json.loads(watch.readline()) == {"type": "ADDED", "object": created}
