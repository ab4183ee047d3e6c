"""Replicas on loopback addresses, each with its own /etc/hosts. Needs root, and `quorate` and `etcdctl` in PATH."""

import base64
import http.client
import itertools
import json
import re
import subprocess
import tempfile
import time
from pathlib import Path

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


def until(what, result):
    end = time.monotonic() + TIMEOUT
    while not (found := result()):
        assert time.monotonic() < end, f"timed out waiting for {what}"
        time.sleep(0.3)
    return found


class Cluster:
    def __init__(self, style, size, program="quorate"):
        self.style, self.program = style, program
        self.directory = tempfile.TemporaryDirectory()
        self.work = Path(self.directory.name)
        subnet = next(SUBNETS)
        self.free_ips = (f"127.{1 + subnet // 250}.{subnet % 250}.{host}" for host in range(1, 250))
        self.voters = [f"n{number}" for number in range(1, size + 1)]
        self.ips = {name: next(self.free_ips) for name in self.voters}
        self.processes, self.lists, self.keys = {}, {}, []
        self.lists_members = True

    def __enter__(self):
        return self

    def __exit__(self, kind, error, traceback):
        self.stop(*self.processes)
        if error:
            for name in self.ips:
                error.add_note("\n".join([f"--- {name}", *self.log(name).splitlines()[-4:]]))
        self.directory.cleanup()

    def host(self, name):
        return name if self.style in ("names", "nat") else self.ips[name]

    def listed(self, scheme="", port=""):
        return ",".join(f"{name}={scheme}{self.host(name)}{port}" for name in self.ips)

    def write_hosts_files(self):
        for owner in [*self.ips, "client"]:
            ips = self.ips | ({owner: "127.0.1.1"} if self.style == "nat" else {})
            (self.work / f"{owner}.hosts").write_text("".join(f"{ip} {name}\n" for name, ip in ips.items()))

    def flags(self, name):
        ip, joins = self.ips[name], len(self.ips) > len(self.voters)
        if self.style in ("ips", "names"):
            return f"serve --replicas {self.listed()} --bind {ip} --http off" + " --join" * joins
        flags = f"etcd --listen-client-urls http://{ip}:2379 --listen-peer-urls http://{ip}:2380"
        flags += f" --advertise-client-urls http://{self.host(name)}:2379"
        if self.lists_members:
            flags += f" --initial-cluster {self.listed('http://', ':2380')}" + " --initial-cluster-state existing" * joins
        return flags

    def start(self, *names):
        self.write_hosts_files()
        for name in names:
            command = f"{name}.hosts {self.program} {self.flags(name)} --name {name} --data-dir {name}".split()
            with open(self.work / f"{name}.log", "w") as log:
                self.processes[name] = subprocess.Popen(WITH_HOSTS_FILE + command, cwd=self.work, stderr=log)
            self.lists[name] = self.lists_members and self.listed()

    def stop(self, *names):
        for name in names:
            self.processes[name].kill()
        for name in names:
            self.processes.pop(name).wait()

    def run(self, line):
        command = [*WITH_HOSTS_FILE, "client.hosts", "sh", "-c", line]
        done = subprocess.run(command, cwd=self.work, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        assert done.returncode == 0, f"{line}: {done.stderr}"
        return done.stdout

    def log(self, name):
        return (self.work / f"{name}.log").read_text()

    def message(self, name, words):
        """The last line with these words in the log of the current process."""
        return next((line for line in reversed(self.log(name).splitlines()) if words in line), "")

    def command_in(self, name, words, start):
        found = re.search(f"`({start}[^`]*)`", self.message(name, words))
        return found and found[1]

    def call(self, name, path, **request):
        """Calls etcd's JSON gateway. The result is empty if the call fails."""
        assert self.processes[name].poll() is None, f"{name} has exited"
        connection = http.client.HTTPConnection(self.ips[name], 2379, timeout=1)
        try:
            connection.request("POST", f"/v3/{path}", json.dumps(request))
            response = connection.getresponse()
            return json.load(response) if response.status == 200 else {}
        except (OSError, http.client.HTTPException):
            return {}
        finally:
            connection.close()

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

    def members(self):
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
        (self.work / name).rename(Path(tempfile.mkdtemp(dir=self.work)) / name)
