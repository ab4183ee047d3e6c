"""All five kinds of client outlive their CAs, certificates, password, secret and seeds. `tests/full rotation` runs this."""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event
from typing import Any

import launcher
import pytest
from pools import Pool
from quorate_worker import Login, Tls
from replicas import ENVIRONMENT, HOST, WAIT_SECONDS, Cluster, wait_for

pytestmark = pytest.mark.slow
HERE = Path(__file__).parent
# Longer than the interval at which Rust rereads TLS files.
RELOAD_SECONDS = 4
# The workers' sessions and the proxy's lease outlast the faults that end the role.
SESSION_TTL, ROLE_TTL = 120, 10
ROLE = ["run", "--role", "r", f"--ttl={ROLE_TTL}s", "--", "sh", "-c", "echo HOLDS; exec sleep 3600"]
Built = Callable[[str], str]


def manual(page: str, heading: str) -> str:
    """The first shell block under that heading."""
    section = (HERE.parents[1] / "docs/operate" / page).read_text().split(f"# {heading}\n")[1]
    return section.split("```sh\n")[1].split("```")[0]


def steps(block: str) -> list[str]:
    """Each numbered step of a block, after the lines that precede them all."""
    start, *numbered = re.split(r"^# \d\. .*$", block, flags=re.MULTILINE)
    return [start + step for step in numbered]


def create_certificates(directory: Path) -> None:
    directory.mkdir()
    script = re.sub(r"10\.0\.0\.\d", HOST, manual("security.md", "Create certificates"))
    subprocess.run(["bash", "-ec", script], cwd=directory, check=True, capture_output=True)


def worker_programs(built: Built) -> dict[str, list[str | Path]]:
    return {"rust": [built("rust-worker")], "python": [sys.executable, HERE / "worker.py"], "go": [built("go-worker")]}


def shell(built: Built, script: str, directory: Path, variables: Mapping[str, Any]) -> str:
    environment = ENVIRONMENT | {
        "PATH": f"{Path(built('quorate')).parent}:{os.environ['QUORATE_ETCD_BIN']}:{os.environ['PATH']}",
        "ETCDCTL_DIAL_TIMEOUT": f"{WAIT_SECONDS}s",
        "ETCDCTL_COMMAND_TIMEOUT": f"{WAIT_SECONDS}s",
    }
    return subprocess.check_output(["bash", "-ec", script], cwd=directory, env=environment | dict(variables), text=True)


def role_starts(cluster: Cluster) -> int:
    return cluster.log("role").splitlines().count("HOLDS")


class Site(contextlib.ExitStack):
    """A cluster with TLS and logins, and its clients. `files` has the manual's files, which all of them share."""

    def __init__(self, built: Built, directory: Path) -> None:
        super().__init__()
        self.built, self.files, self.pools = built, directory / "files", {}
        self.expected_role_starts = 1
        create_certificates(self.files)
        create_certificates(self.files / "new")
        ca, cert, key = (self.files / name for name in ("replica-ca.crt", "client.crt", "client.key"))
        self.tls = {"QUORATE_TLS_CA": ca, "QUORATE_TLS_CERT": cert, "QUORATE_TLS_KEY": key}
        self.etcdctl_tls = {"ETCDCTL_CACERT": ca, "ETCDCTL_CERT": cert, "ETCDCTL_KEY": key}
        flags = ["--tls-ca", ca, "--tls-client-ca", self.files / "client-ca.crt"]
        self.cluster = Cluster(built("quorate"), directory, flags=flags, tls=Tls(ca, cert, key), login=Login("root", "secret"))
        self.push(self.cluster)
        self.proxy = f"{HOST}:{launcher.free_port()}"

    def shell(self, script: str, **variables: object) -> str:
        """Runs commands as the operator."""
        environment = self.tls | self.etcdctl_tls | {
            "QUORATE_SEEDS": self.cluster.seeds,
            "QUORATE_USER": "root:secret",
            "ETCDCTL_ENDPOINTS": self.cluster.seeds,
            "ETCDCTL_USER": "root:secret",
            "ROOT_PASSWORD": "secret",
        }
        return shell(self.built, script, self.files, environment | variables)

    def through_proxy(self, command: str) -> str:
        # An etcd client has a fixed password, so this user's never changes.
        return self.shell(f"unset {' '.join(self.etcdctl_tls)}; etcdctl {command}", ETCDCTL_ENDPOINTS=self.proxy)

    def start_replicas(self, *names: str) -> None:
        for name in names:
            # All certificates name the same host, so d, e and f use those of a, b and c.
            own = self.files / "abc"["abcdef".index(name) % 3]
            has_changed = "d" in self.cluster.members
            self.cluster.start(name, tls_cert=f"{own}.crt", tls_key=f"{own}.key", join="true" if has_changed else None, bind="0.0.0.0")

    def wait_until_ready(self) -> None:
        curl = "curl -fs --noproxy '*' --cacert replica-ca.crt --cert client.crt --key client.key"
        for member in self.cluster.members.values():
            probe = f"{curl} https://{member.address}/readyz"
            launcher.wait_for(member, lambda probe=probe: self.shell(f"{probe} && echo ready"), subprocess.CalledProcessError)

    def start(self) -> None:
        self.start_replicas(*self.cluster.members)
        self.wait_until_ready()
        self.shell(manual("security.md", "Users and roles"), MILVUS_PASSWORD="first")
        self.shell("etcdctl role grant-permission milvus read --prefix /quorate/")
        (self.files / "milvus.password").write_text("first")
        login = {"QUORATE_USER": "milvus", "QUORATE_PASSWORD_FILE": self.files / "milvus.password"}
        for language, program in worker_programs(self.built).items():
            pool = self.pools[language] = self.enter_context(Pool(self.cluster, program))
            pool.start(language, ttl=SESSION_TTL, **self.tls, **login)
        variables = ENVIRONMENT | self.tls | {"QUORATE_SEEDS": self.cluster.seeds}
        self.cluster.spawn("role", [self.built("quorate"), *ROLE], env=variables | login)
        self.cluster.spawn("proxy", [self.built("quorate"), "proxy", "--listen", self.proxy], env=variables)
        self.lease = self.through_proxy(f"lease grant {SESSION_TTL}").split()[1]
        etcdctl = [Path(os.environ["QUORATE_ETCD_BIN"], "etcdctl"), "--endpoints", self.proxy, "--user", "root:secret"]
        self.cluster.spawn("lease", [*etcdctl, "lease", "keep-alive", self.lease])
        self.check_clients()

    def assert_none_has_exited(self) -> None:
        processes = {name: self.cluster.processes[name] for name in ("role", "proxy", "lease")}
        processes |= {language: pool.workers[language] for language, pool in self.pools.items()}
        assert {name: process.returncode for name, process in processes.items() if process.poll() is not None} == {}

    def check_clients(self) -> None:
        """Each client reaches the leader, and has lost nothing."""
        self.assert_none_has_exited()
        for language, pool in self.pools.items():
            count = len(pool.items()) + 1
            pool.put([str(count)])
            pool.settle(**{language: count})
            assert [event.what for event in pool.events] == count * ["start"]
        self.through_proxy(f"put key value --lease {self.lease}")
        wait_for(lambda: role_starts(self.cluster) >= self.expected_role_starts)
        assert role_starts(self.cluster) == self.expected_role_starts
        assert self.role_stops() == self.expected_role_starts - 1

    def role_stops(self) -> int:
        return self.cluster.log("role").count("released the role")

    def kill_leader(self) -> None:
        leader = self.cluster.leader()
        self.cluster.kill(leader)
        self.check_clients()
        self.start_replicas(leader)
        self.wait_until_ready()

    def replace(self, old: str, new: str) -> None:
        self.cluster.members |= launcher.on_loopback(new)
        self.start_replicas(new)
        commands = manual("operations.md", "Replace a replica").replace("\n", f" --deadline-ms={WAIT_SECONDS}s\n")
        self.shell(re.sub(r"\b[cd]\b", lambda name: old if name[0] == "c" else new, commands))
        self.cluster.kill(old)
        del self.cluster.members[old]
        self.wait_until_ready()

    def wait_until_the_role_registers_again(self, fault: Callable[[], object]) -> None:
        """The supervisor must then outlive one attempt, with whatever it knew before the fault."""
        before = self.cluster.log("role").count("waiting for the cluster")
        fault()

        def has_tried() -> bool:
            self.assert_none_has_exited()
            return self.cluster.log("role").count("waiting for the cluster") > before

        wait_for(has_tried)
        self.expected_role_starts += 1


def test_no_client_exits_and_none_loses_anything_once_its_files_are_current(built: Built, tmp_path: Path) -> None:
    with Site(built, tmp_path) as site:
        site.start()
        for step in steps(manual("security.md", "Renew certificates")):
            site.shell(step)
            time.sleep(RELOAD_SECONDS)
            site.kill_leader()

        change_file, change_cluster = steps(manual("security.md", "Change a password"))
        for step in (change_file, change_cluster):
            site.shell(step, NEW_PASSWORD="second")
            site.kill_leader()

        for old, new in ("ad", "be", "cf"):
            site.replace(old, new)
            site.kill_leader()

        def change_only_the_cluster() -> None:
            site.shell(change_cluster, NEW_PASSWORD="third")
            leader = site.cluster.leader()
            site.cluster.kill(leader)
            site.start_replicas(leader)

        site.wait_until_the_role_registers_again(change_only_the_cluster)
        site.shell(change_file, NEW_PASSWORD="third")
        site.wait_until_ready()
        site.check_clients()
        site.kill_leader()

        def stop_all_and_cut_the_files() -> None:
            site.cluster.kill(*site.cluster.members)
            shutil.copytree(site.files, tmp_path / "whole")
            site.shell("truncate -s 100 replica-ca.crt client.key; rm milvus.password")

        site.wait_until_the_role_registers_again(stop_all_and_cut_the_files)
        shutil.copytree(tmp_path / "whole", site.files, dirs_exist_ok=True)
        site.start_replicas(*site.cluster.members)
        site.wait_until_ready()
        site.check_clients()
        site.kill_leader()
        # A holder that the last kill had cut off would have stopped by now.
        time.sleep(ROLE_TTL)
        site.check_clients()


def test_the_secret_is_replaced_while_workers_take_items(built: Built, tmp_path: Path) -> None:
    def run(script: str) -> str:
        return shell(built, script, tmp_path, {"QUORATE_SECRET_FILE": "quorate.secret", "QUORATE_SEEDS": cluster.seeds})

    def operator() -> Login:
        return Login(*run("quorate secret login operator").strip().split(":"))

    def put_items() -> int:
        """Each command logs in with the secret that the file has at that moment."""
        count = 0
        while not done.wait(0.2):
            count += 1
            for pool in pools.values():
                run(f"quorate pool put {pool.name} {count} plain --deadline-ms={WAIT_SECONDS}s")
        return count

    def replicas_have_the_secrets() -> bool:
        status = " ".join(run("quorate status || true").split())
        return "secrets all replicas" in status and "differ" not in status

    def restart(name: str, by: signal.Signals) -> None:
        cluster.stop(name, by=by)
        cluster.start(name)
        launcher.wait_for(name, lambda: cluster.fetch(name, "/readyz"), OSError)

    cluster, done = Cluster(built("quorate"), tmp_path), Event()
    cluster.settings |= {"bind": "0.0.0.0", "secret_file": tmp_path / "quorate.secret"}
    run(manual("security.md", "Start a closed cluster").splitlines()[0])
    with cluster, contextlib.ExitStack() as stack, ThreadPoolExecutor() as background:
        cluster.wait_until_whole()
        run(manual("security.md", "Connect clients").replace("10.0.0.1:2379", cluster.seeds))
        cluster.reconnect(login=operator())
        old_logins = run("quorate secret login worker; quorate secret login operator").split()
        login = {"QUORATE_USER": "quorate-worker", "QUORATE_PASSWORD_FILE": tmp_path / "worker.password"}
        pools = {language: stack.enter_context(Pool(cluster, program)) for language, program in worker_programs(built).items()}
        for language, pool in pools.items():
            pool.start(language, ttl=SESSION_TTL, **login)
        secret = {"QUORATE_SECRET_FILE": tmp_path / "quorate.secret"}
        cluster.spawn("role", [built("quorate"), *ROLE], env=ENVIRONMENT | secret | {"QUORATE_SEEDS": cluster.seeds})
        wait_for(lambda: role_starts(cluster))

        putting = background.submit(put_items)
        try:
            for step in steps(manual("security.md", "Rotate the secret")):
                run(step)
                wait_for(replicas_have_the_secrets)
                cluster.reconnect(login=operator())
                restart(cluster.leader(), signal.SIGKILL)
            # A holder that could not log in again would have stopped by now.
            time.sleep(ROLE_TTL)
        finally:
            done.set()
        count = putting.result()
        for language, pool in pools.items():
            pool.settle(**{language: count})
            assert [event.what for event in pool.events] == count * ["start"]
        assert role_starts(cluster) == 1 and "released the role" not in cluster.log("role")
        for old in old_logins:
            assert "wrong user name or password" in run(f"! quorate role list --user {old} 2>&1")


def test_a_role_follows_its_seeds_to_a_restored_cluster(built: Built, tmp_path: Path) -> None:
    with Cluster(built("quorate"), tmp_path, names="a") as cluster:
        variables = ENVIRONMENT | {"QUORATE_SEEDS": cluster.seeds}
        cluster.spawn("role", [built("quorate"), *ROLE], env=variables)
        wait_for(lambda: role_starts(cluster) == 1)
        subprocess.run([built("quorate"), "snapshot", "save", tmp_path / "backup"], check=True, env=variables)
        cluster.stop("a", by=signal.SIGTERM)
        shutil.rmtree(tmp_path / "a")
        restore = ["snapshot", "restore", tmp_path / "backup", "--name=a", "--replicas", cluster.replicas(), "--data-dir", tmp_path / "a"]
        subprocess.run([built("quorate"), *restore], check=True, env=ENVIRONMENT)
        cluster.start("a")
        launcher.wait_for("the role", lambda: role_starts(cluster) == 2)
