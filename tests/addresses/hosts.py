"""Replicas on loopback addresses, each with its own /etc/hosts. Needs root, and `quorate` and `etcdctl` in PATH."""

import base64
import http.client
import itertools
import json
import re
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "launcher"))
import launcher

TIMEOUT = 90
SUBNETS = itertools.count(1)
WITH_HOSTS_FILE = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"']
STYLES = {
    "ips": "`quorate serve` with IP addresses",
    "names": "`quorate serve` with host names, which follow the hosts",
    "etcd": "etcd's flags with IP addresses",
    "bare": "like etcd, but the --initial-* flags are dropped after the first start",
    "nat": "like bare, with names at which only the other hosts reach a replica",
}
until = partial(launcher.wait_for, timeout=TIMEOUT, pause=0.3)


class Cluster(launcher.Cluster):
    """A test changes `ips` and `program`, which take effect at the next start."""

    def __init__(self, style, size, program="quorate"):
        super().__init__([], {})
        self.style, self.program = style, program
        subnet = next(SUBNETS)
        self.free_ips = (f"127.{1 + subnet // 250}.{subnet % 250}.{host}" for host in range(1, 250))
        self.voters = [f"n{number}" for number in range(1, size + 1)]
        self.ips = {name: next(self.free_ips) for name in self.voters}
        self.lists, self.keys = {}, []
        self.lists_members = True

    def host(self, name):
        return name if self.style in ("names", "nat") else self.ips[name]

    def listed(self):
        return ",".join(f"{name}={self.host(name)}" for name in self.ips)

    def write_hosts_files(self):
        for owner in [*self.ips, "client"]:
            ips = self.ips | ({owner: "127.0.1.1"} if self.style == "nat" else {})
            (self.directory / f"{owner}.hosts").write_text("".join(f"{ip} {name}\n" for name, ip in ips.items()))

    def start(self, *names):
        self.write_hosts_files()
        self.members = {
            name: launcher.Member(ip, advertised=self.host(name), wrapper=[*WITH_HOSTS_FILE, f"{name}.hosts"]) for name, ip in self.ips.items()
        }
        joins, settings = len(self.ips) > len(self.voters), {"initial_advertise_peer_urls": None}
        if self.style in ("ips", "names"):
            self.server = [self.program, "serve"] + ["--join"] * joins
        elif self.lists_members:
            self.server = [self.program, "etcd"] + ["--initial-cluster-state=existing"] * joins
        else:
            self.server, settings["initial_cluster"] = [self.program, "etcd"], None
        for name in names:
            self.spawn(name, self.command(name, data_dir=name, **settings), cwd=self.directory)
            self.lists[name] = self.lists_members and self.listed()

    def run(self, line):
        command = [*WITH_HOSTS_FILE, "client.hosts", "sh", "-c", line]
        done = subprocess.run(command, cwd=self.directory, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        assert done.returncode == 0, f"{line}: {done.stderr}"
        return done.stdout

    def message(self, name, words):
        """The last line with these words in the log of the current process."""
        return next((line for line in reversed(self.log(name).splitlines()) if words in line), "")

    def command_in(self, name, words, start):
        found = re.search(f"`({start}[^`]*)`", self.message(name, words))
        return found and found[1]

    def call(self, name, path, **request):
        """Calls etcd's JSON gateway. The result is empty if the call fails."""
        try:
            return json.loads(self.fetch(name, f"/v3/{path}", request, timeout=1))
        except (OSError, http.client.HTTPException):
            return {}

    def serves(self, name):
        """Whether a voter takes a write, or a learner has all writes."""
        if name not in self.voters:
            return bool(self.call(name, "kv/range", key=self.keys[-1], serializable=True).get("kvs"))
        key = base64.b64encode(b"key %d" % len(self.keys)).decode()
        if acknowledged := self.call(name, "kv/put", key=key):
            self.keys.append(key)
        return bool(acknowledged)

    def wait_until_all_serve(self):
        for name in self.ips:
            until(f"{name} to serve", lambda name=name: self.serves(name))

    def member_list(self):
        return self.call("n1", "cluster/member/list").get("members", [])

    def form(self):
        self.start(*self.voters)
        self.wait_until_all_serve()

    def add_learner(self):
        self.ips["learner"] = next(self.free_ips)
        url = f"http://{self.host('learner')}:2380"
        self.run(f"etcdctl --endpoints {self.ips['n1']}:2379 member add learner --learner --peer-urls {url}")
        # A first start needs the list, which `member add` prints.
        lists_members, self.lists_members = self.lists_members, True
        self.start("learner")
        self.lists_members = lists_members
        self.wait_until_all_serve()

    def set_aside(self, name):
        (self.directory / name).rename(Path(tempfile.mkdtemp(dir=self.directory)) / name)
