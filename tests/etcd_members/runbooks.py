"""Replays etcd's procedures for members against etcd and against Quorate. Both must pass the same checks.

    runbooks.py QUORATE ETCD_BIN
"""

import contextlib
import json
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

QUORATE, ETCD_BIN = sys.argv[1:]
SYSTEMS = {"etcd": ([f"{ETCD_BIN}/etcd"], [f"{ETCD_BIN}/etcdutl"]), "Quorate": ([QUORATE, "etcd"], [QUORATE])}
TIMEOUT_S = 90


def until(what, result):
    deadline = time.monotonic() + TIMEOUT_S
    while not (found := result()):
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.2)
    return found


class Cluster:
    """The members a, b and c, each with its own ports and directory."""

    def __init__(self, server, utility, work):
        self.server, self.utility, self.work, self.processes = server, utility, work, {}
        with contextlib.ExitStack() as stack:
            ports = [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(8)]
        self.spare_urls = [f"http://127.0.0.1:{port}" for port in ports]
        self.client, self.peer = ({name: self.spare_urls.pop() for name in "abc"} for _ in range(2))

    def listed(self, names):
        return "--initial-cluster=" + ",".join(f"{name}={self.peer[name]}" for name in names)

    def start(self, name, *flags, environment=None):
        """`environment` is what `member add` has printed."""
        own = [] if environment else [f"--name={name}", f"--initial-advertise-peer-urls={self.peer[name]}"]
        urls = [f"--listen-peer-urls={self.peer[name]}", f"--listen-client-urls={self.client[name]}", f"--advertise-client-urls={self.client[name]}"]
        with open(self.work / f"{name}.log", "a") as log:
            command = [*self.server, f"--data-dir={self.work / name}", *own, *urls, *flags]
            self.processes[name] = subprocess.Popen(command, stderr=log, env=environment or {})
        return self.processes[name]

    def form(self, names):
        for name in names:
            self.start(name, self.listed(names))
        self.expect(names)

    def kill(self, name):
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def ctl(self, name, *arguments):
        """Repeats the command until it succeeds, as playbooks do: etcd rejects changes for five seconds after each one."""
        command = [f"{ETCD_BIN}/etcdctl", f"--endpoints={self.client[name]}", *map(str, arguments)]

        def attempt():
            result = subprocess.run(command, capture_output=True, text=True, check=False)
            return result.returncode == 0 and result

        return until(arguments, attempt).stdout

    def members(self, name):
        return json.loads(self.ctl(name, "member", "list", "--write-out=json"))["members"]

    def id(self, name):
        return next(f"{member['ID']:x}" for member in self.members("a") if member["peerURLs"] == [self.peer[name]])

    def add(self, name, *flags):
        printed = self.ctl("a", "member", "add", name, f"--peer-urls={self.peer[name]}", *flags)
        return dict(shlex.split(line)[0].split("=", 1) for line in printed.splitlines() if line.startswith("ETCD_"))

    def expect(self, voters, learners="", names=None):
        """Waits until the list has exactly these started members, and every voter takes a write."""
        want = sorted(((names or {}).get(name, name), [self.peer[name]], [self.client[name]], name in learners) for name in voters + learners)

        def found():
            return sorted((one.get("name", ""), one["peerURLs"], one.get("clientURLs", []), one.get("isLearner", False)) for one in self.members(voters[0]))

        until(want, lambda: found() == want)
        for name in voters:
            self.ctl(name, "put", "key", name)


def scale_up(cluster):
    """Kubespray starts the new hosts first, ignores that they fail, and then adds those that are not listed."""
    cluster.form("a")
    for name in "bc":
        assert cluster.start(name, cluster.listed("abc"), "--initial-cluster-state=existing").wait(TIMEOUT_S) != 0
    cluster.expect("a")
    for names in ("ab", "abc"):
        cluster.start(names[-1], environment=cluster.add(names[-1]))
        cluster.expect(names)
    cluster.kill("a")
    cluster.ctl("b", "put", "key", "without a")


def learner_and_scale_down(cluster):
    cluster.form("ab")
    cluster.start("c", environment=cluster.add("c", "--learner"))
    cluster.expect("ab", learners="c")
    cluster.ctl("a", "member", "promote", cluster.id("c"))
    cluster.expect("abc")
    for names, removed in (("ab", "c"), ("a", "b")):
        cluster.ctl("a", "member", "remove", cluster.id(removed))
        cluster.processes[removed].wait(TIMEOUT_S)
        cluster.expect(names)


def restore_and_replace(cluster):
    cluster.form("a")
    cluster.ctl("a", "put", "saved", "before")
    cluster.ctl("a", "snapshot", "save", cluster.work / "saved.db")
    cluster.kill("a")
    shutil.rmtree(cluster.work / "a")
    for name in "abc":
        flags = [f"--name={name}", f"--data-dir={cluster.work / name}", f"--initial-advertise-peer-urls={cluster.peer[name]}"]
        restore = [*cluster.utility, "snapshot", "restore", cluster.work / "saved.db", "--initial-cluster-token=new"]
        subprocess.run([*restore, cluster.listed("abc"), *flags], check=True, capture_output=True)
    cluster.form("abc")
    cluster.kill("c")
    shutil.rmtree(cluster.work / "c")
    cluster.ctl("a", "member", "remove", cluster.id("c"))
    cluster.start("c", environment=cluster.add("c"))
    cluster.expect("abc")
    assert cluster.ctl("c", "get", "saved", "--print-value-only") == "before\n"


def reconfigure(cluster):
    """A member gets another peer URL, client URL and name, and keeps its old --initial-cluster."""
    cluster.form("abc")
    old_list, member = cluster.listed("abc"), cluster.id("c")
    cluster.peer["c"], cluster.client["c"] = cluster.spare_urls
    cluster.ctl("a", "member", "update", member, f"--peer-urls={cluster.peer['c']}")
    cluster.kill("c")
    cluster.start("c", old_list, "--name=renamed")
    cluster.expect("abc", names={"c": "renamed"})


def main():
    for runbook in (scale_up, learner_and_scale_down, restore_and_replace, reconfigure):
        for system, (server, utility) in SYSTEMS.items():
            print(f"{runbook.__name__}: {system}", flush=True)
            with tempfile.TemporaryDirectory() as work:
                cluster = Cluster(server, utility, Path(work))
                try:
                    runbook(cluster)
                except Exception:
                    for log in Path(work).glob("*.log"):
                        print(f"--- {log.name}", *log.read_text().splitlines()[-10:], sep="\n", file=sys.stderr)
                    raise
                finally:
                    for name in list(cluster.processes):
                        cluster.kill(name)


if __name__ == "__main__":
    main()
