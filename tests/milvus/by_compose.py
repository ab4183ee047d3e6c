"""The Compose commands of docs/operate/install.md and docs/etcd/milvus.md."""

import os
import time
from pathlib import Path

from support import LOGS, TIMEOUT_S, User, run, step

REPLICAS = ("docker-compose", "-f", "deploy/compose.yaml")
DIRECT = (*REPLICAS, "-f", "deploy/milvus/compose.yaml")
PROXIED = (*DIRECT, "-f", "deploy/milvus/compose-proxy.yaml")
UP = ("up", "-d", "--wait", f"--wait-timeout={TIMEOUT_S}")
MILVUS = "quorate-milvus-1"


def inspect(field):
    return run("docker", "inspect", "--format", "{{" + field + "}}", MILVUS).strip()


def assert_closed(*replica):
    """`replica` runs a command in a replica's container. Only with the secret does the command get the status."""
    run(*replica, "quorate", "status")
    denial = run(*replica, "sh", "-c", "unset QUORATE_SECRET QUORATE_SECRET_FILE; ! quorate status 2>&1")
    assert "login" in denial, denial


def run_one_replica():
    section = Path("docs/operate/install.md").read_text().split("# Run one replica\n")[1]
    run("bash", "-ec", section.split("```sh\n")[1].split("```")[0])
    assert_closed("docker", "exec", "quorate")
    run("docker", "rm", "--force", "quorate")
    run("docker", "volume", "rm", "quorate")


def main():
    with step("one replica starts with `docker run`, and is closed"):
        run_one_replica()

    with step("three replicas start closed, with the volume names of earlier releases"):
        run(*REPLICAS, *UP)
        assert sorted(run("docker", "volume", "ls", "--quiet").split()) == ["quorate_a", "quorate_b", "quorate_c", "quorate_secret"]
        for port in 9091, 9092, 9093:
            run("curl", "-fsS", f"127.0.0.1:{port}/readyz")
        assert_closed(*REPLICAS, "exec", "-T", "a")

    with step("Milvus starts behind the proxy"):
        run(*PROXIED, *UP, "--build")
        assert run("curl", "-fsS", "127.0.0.1:9094/healthz") == "OK"
        assert "quorate_proxy_ready 1" in run("docker", "exec", MILVUS, "curl", "-fsS", "127.0.0.1:2379/metrics")
        run(*PROXIED, "exec", "-T", "a", "quorate", "status")
        # The client port needs the certificate.
        curl = "curl -fsS --cacert $QUORATE_TLS_CA https://a:2379/v3/maintenance/status -d {}"
        run("docker", "exec", MILVUS, "sh", "-c", f"{curl} --cert $QUORATE_TLS_CERT --key $QUORATE_TLS_KEY && ! {curl}")
        user = User("127.0.0.1")

    with step("each replica is killed in turn"):
        for replica in "abc":
            with user.writing():
                run(*PROXIED, "kill", "--signal", "KILL", replica)
            run(*PROXIED, *UP, replica)

    with step("all replicas pause for 4 s"), user.writing():
        run(*PROXIED, "pause", *"abc")
        time.sleep(4)
        run(*PROXIED, "unpause", *"abc")

    with step("Milvus has never restarted, and stops on SIGTERM"):
        assert inspect(".RestartCount") == "0"
        run(*PROXIED, "stop", "milvus")
        assert inspect(".State.ExitCode") == "0", inspect("json .State")

    with step("the rows survive `down`, and an image whose user is not root serves them without the proxy"):
        run(*PROXIED, "down")
        run("docker", "build", "-t", "milvus:unprivileged", "-", stdin=f"FROM {os.environ['MILVUS_IMAGE']}\nUSER 999")
        run("env", "MILVUS_IMAGE=milvus:unprivileged", *DIRECT, *UP)
        user.connect()
        user.collection.load(timeout=TIMEOUT_S)
        user.check()


if __name__ == "__main__":
    try:
        main()
    finally:
        (LOGS / "compose.log").write_text(run(*PROXIED, "logs"))
        run(*PROXIED, "down", "--volumes", "--timeout=0")
