"""Replays etcd's procedures for members against etcd and against Quorate. Both must pass the same checks.

    runbooks.py QUORATE ETCD_BIN
"""

import json
import shlex
import shutil
import subprocess
import sys
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "launcher"))
import launcher

QUORATE, ETCD_BIN = sys.argv[1:]
SYSTEMS = {"etcd": ([f"{ETCD_BIN}/etcd"], [f"{ETCD_BIN}/etcdutl"]), "Quorate": ([QUORATE, "etcd"], [QUORATE])}
TIMEOUT_S = 90
until = partial(launcher.wait_for, timeout=TIMEOUT_S)


class Cluster(launcher.Cluster):
    def __init__(self, server, utility):
        super().__init__(server, launcher.on_loopback("abc"))
        self.utility = utility

    def bootstrap(self, names):
        self.start(*names, initial_cluster=self.initial_cluster(names))
        self.expect(names)

    def ctl(self, name, *arguments):
        """Repeats the command until it succeeds, as playbooks do: etcd rejects changes for five seconds after each one."""
        command = [f"{ETCD_BIN}/etcdctl", f"--endpoints={self.members[name].url}", *map(str, arguments)]

        def attempt():
            result = subprocess.run(command, capture_output=True, text=True, check=False)
            return result.returncode == 0 and result

        return until(arguments, attempt).stdout

    def member_list(self, name):
        return json.loads(self.ctl(name, "member", "list", "--write-out=json"))["members"]

    def id(self, name):
        return next(f"{member['ID']:x}" for member in self.member_list("a") if member["peerURLs"] == [self.members[name].peer_url])

    def add(self, name, *flags):
        """Starts the member with the variables that `member add` prints."""
        printed = self.ctl("a", "member", "add", name, f"--peer-urls={self.members[name].peer_url}", *flags)
        variables = dict(shlex.split(line)[0].split("=", 1) for line in printed.splitlines() if line.startswith("ETCD_"))
        self.spawn(name, self.command(name, name=None, initial_cluster=None, initial_advertise_peer_urls=None), env=variables)

    def expect(self, voters, learners="", names=None):
        """Waits until the list has exactly these started members, and every voter takes a write."""
        want = sorted(((names or {}).get(name, name), [self.members[name].peer_url], [self.members[name].url], name in learners) for name in voters + learners)

        def found():
            return sorted((one.get("name", ""), one["peerURLs"], one.get("clientURLs", []), one.get("isLearner", False)) for one in self.member_list(voters[0]))

        until(want, lambda: found() == want)
        for name in voters:
            self.ctl(name, "put", "key", name)


def scale_up(cluster):
    """Kubespray starts the new hosts first, ignores that they fail, and then adds those that are not listed."""
    cluster.bootstrap("a")
    for name in "bc":
        cluster.start(name, initial_cluster_state="existing")
        assert cluster.processes[name].wait(TIMEOUT_S) != 0
    cluster.expect("a")
    for names in ("ab", "abc"):
        cluster.add(names[-1])
        cluster.expect(names)
    cluster.stop("a")
    cluster.ctl("b", "put", "key", "without a")


def learner_and_scale_down(cluster):
    cluster.bootstrap("ab")
    cluster.add("c", "--learner")
    cluster.expect("ab", learners="c")
    cluster.ctl("a", "member", "promote", cluster.id("c"))
    cluster.expect("abc")
    for names, removed in (("ab", "c"), ("a", "b")):
        cluster.ctl("a", "member", "remove", cluster.id(removed))
        cluster.processes[removed].wait(TIMEOUT_S)
        cluster.expect(names)


def restore_and_replace(cluster):
    cluster.bootstrap("a")
    cluster.ctl("a", "put", "saved", "before")
    cluster.ctl("a", "snapshot", "save", cluster.directory / "saved.db")
    cluster.stop("a")
    shutil.rmtree(cluster.directory / "a")
    for name in "abc":
        flags = [f"--name={name}", f"--data-dir={cluster.directory / name}", f"--initial-advertise-peer-urls={cluster.members[name].peer_url}"]
        restore = [*cluster.utility, "snapshot", "restore", cluster.directory / "saved.db", "--initial-cluster-token=new"]
        subprocess.run([*restore, f"--initial-cluster={cluster.initial_cluster()}", *flags], check=True, capture_output=True)
    cluster.bootstrap("abc")
    cluster.stop("c")
    shutil.rmtree(cluster.directory / "c")
    cluster.ctl("a", "member", "remove", cluster.id("c"))
    cluster.add("c")
    cluster.expect("abc")
    assert cluster.ctl("c", "get", "saved", "--print-value-only") == "before\n"


def reconfigure(cluster):
    """A member gets another peer URL, client URL and name, and keeps its old --initial-cluster."""
    cluster.bootstrap("abc")
    old_list, member = cluster.initial_cluster(), cluster.id("c")
    cluster.members |= launcher.on_loopback("c")
    cluster.ctl("a", "member", "update", member, f"--peer-urls={cluster.members['c'].peer_url}")
    cluster.stop("c")
    cluster.start("c", initial_cluster=old_list, name="renamed")
    cluster.expect("abc", names={"c": "renamed"})


def main():
    for runbook in (scale_up, learner_and_scale_down, restore_and_replace, reconfigure):
        for system, (server, utility) in SYSTEMS.items():
            print(f"{runbook.__name__}: {system}", flush=True)
            with Cluster(server, utility) as cluster:
                runbook(cluster)


if __name__ == "__main__":
    main()
