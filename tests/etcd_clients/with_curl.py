"""curl over mutual TLS, with each HTTP version that it can negotiate."""

import json
import subprocess

from launcher import Cluster, on_loopback, wait_for


def run(cluster):
    with Cluster(cluster.server, on_loopback(["tls"])) as secured:
        check(secured)


def check(cluster):
    directory = cluster.directory

    def certificate(name, *options):
        command = ["openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
        command += ["-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.crt", *options]
        subprocess.run(command, cwd=directory, check=True, capture_output=True)

    certificate("ca")
    extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    certificate("own", "-CA", "ca.crt", "-CAkey", "ca.key", *extensions)
    ca = directory / "ca.crt"
    cluster.start("tls", tls_cert=directory / "own.crt", tls_key=directory / "own.key", tls_ca=ca, tls_client_ca=ca)

    def curl(path, *options, identity=("--cert", "own.crt", "--key", "own.key")):
        command = ["curl", "--disable", "--fail", "--silent", "--noproxy", "*", "--cacert", "ca.crt", *identity]
        command += [*options, f"https://{cluster.seeds}{path}"]
        return subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False).stdout

    wait_for("the replica", lambda: curl("/readyz"))
    for revision, version in enumerate(["1.1", "2"], start=2):
        http = f"--http{version}"
        assert curl("/livez", http, "--write-out", "%{http_version}") == f"ok\n{version}"
        assert "etcd_server_has_leader 1" in curl("/metrics", http)
        assert not curl("/v3/kv/put", http, "--data", '{"key": "YQ=="}', identity=())
        put = json.loads(curl("/v3/kv/put", http, "--data", '{"key": "YQ=="}'))
        assert put["header"]["revision"] == str(revision)
        assert json.loads(curl("/v3/lease/keepalive", http, "--data", '{"ID": 7}'))["result"]["ID"] == "7"
