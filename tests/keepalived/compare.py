"""Runs keepalived and the translation of its configuration through the same steps, and compares what each host has.

    unshare -npf --mount-proc --kill-child python3 tests/keepalived/compare.py QUORATE_BINARY [CASE...]

A case that differs must say so, and the translation must name the difference. The namespaces end every process.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "launcher"))
from launcher import Cluster, Member, wait_for

QUORATE = Path(sys.argv[1]).resolve()
SEED = "198.51.100.1"
# Longer than either program takes to react to a step.
STABLE_S = 8
TIMEOUT_S = 90
SERVICE = "flock DIR/service sleep 999"
SCRIPTS = {
    "check": "test ! -e DIR/sick",
    "revive": f"flock -n DIR/service true || exit 0\nnohup {SERVICE} >/dev/null 2>&1 &",
    "start": f"nohup {SERVICE} >/dev/null 2>&1 &",
    "foreground": f"echo started >>DIR/hook; {SERVICE}",
    "record": 'echo "$@" >DIR/hook',
}
TRACK = "track_script {\n check %s\n}"


@dataclass
class Case:
    """Host a has the higher priority, and is the subject of the steps."""

    lines: str
    steps: str = ""
    difference: str = ""
    address: str = "192.0.2.10/24"
    top: str = ""


CASES = {
    "plain": Case("", "unplug plug stop start"),
    "no-prefix": Case("", "kill adopt", address="192.0.2.10"),
    "nopreempt": Case("nopreempt", "stop start"),
    "nopreempt-master": Case("state MASTER\nnopreempt", "stop start", "ignores it with state MASTER"),
    "check": Case(TRACK % "", "sicken heal"),
    "negative-weight": Case(TRACK % "weight -20", "sicken heal"),
    "positive-weight": Case(TRACK % "weight 20", "sicken heal"),
    "small-weight": Case(TRACK % "weight -5", "sicken"),
    "nopreempt-weight": Case("nopreempt\n" + TRACK % "weight -20", "sicken"),
    "group-weight": Case(
        TRACK % "weight -20",
        "sicken",
        "ignores them in a vrrp_sync_group",
        top="vrrp_sync_group G {\n group {\n V\n W\n }\n}\nvrrp_instance W {\n interface eth0\n virtual_router_id 6\n"
        "priority PRIORITY\n virtual_ipaddress {\n 192.0.2.20/24\n }\n}",
    ),
    "check-starts-service": Case("track_script {\n revive\n}", "unplug stop"),
    "hook-starts-service": Case("notify_master DIR/start", "stop"),
    "foreground-hook": Case("notify_master DIR/foreground", "wait", "must finish within hook_timeout"),
    "notify": Case("notify DIR/record\n" + TRACK % "", "sicken heal stop"),
    "notify-backup": Case('notify_master "DIR/record master"\nnotify_backup "DIR/record backup"', "stop", "at a fault or a stop"),
    "other-device": Case("", "unplug", "add it to track_interface", address="203.0.113.10/24 dev eth2"),
    "other-device-tracked": Case("track_interface {\n eth0\n}", "unplug", address="203.0.113.10/24 dev eth2"),
    "ipv6": Case("", "stop", "added as deprecated", address="2001:db8::10/64"),
}


def shell(script, *prefix):
    return subprocess.run([*prefix, "sh", "-ec", script], check=True, stdout=subprocess.PIPE, text=True).stdout


class Host:
    def __init__(self, number, case, is_translated, root):
        """Hosts 2n and 2n + 1 share a network."""
        self.number, self.is_translated, self.directory = number, is_translated, root / str(number)
        self.directory.mkdir()
        script = "mount -t sysfs none /sys; mount -t tmpfs none /run; echo; exec sleep infinity"
        holder = subprocess.Popen(["unshare", "-nm", "sh", "-ec", script], stdout=subprocess.PIPE)
        holder.stdout.readline()
        self.enter = ("nsenter", "-t", str(holder.pid), "-n", "-m")
        if number % 2 == 0:
            shell(f"ip link add lan{number // 2} up type bridge mcast_snooping 0")
        shell(f"ip link add l{number} up master lan{number // 2} type veth peer eth0 netns {holder.pid}")
        shell(f"ip link add b{number} up master back type veth peer eth1 netns {holder.pid}")
        shell(
            "ip link add eth2 type veth peer wire; for link in lo eth0 eth1 eth2 wire; do ip link set $link up; done;"
            f"ip address add 192.0.2.{1 + number % 2}/24 dev eth0; ip address add 198.51.100.{10 + number}/24 dev eth1",
            *self.enter,
        )
        for name, text in SCRIPTS.items():
            self.write(name, f"#!/bin/sh\n{text}\n").chmod(0o755)
        scripts = "".join(f"vrrp_script {name} {{\n script DIR/{name}\n timeout 5\n}}\n" for name in ("check", "revive"))
        self.config = self.write(
            "keepalived.conf",
            f"{scripts}vrrp_instance V {{\n interface eth0\n virtual_router_id 5\n priority PRIORITY\n"
            f"virtual_ipaddress {{\n {case.address}\n }}\n{case.lines}\n}}\n{case.top}\n",
        )
        translated = subprocess.run([QUORATE, "run", "--from-keepalived", self.config], check=True, capture_output=True, text=True)
        # All cases share one cluster, so their roles need different names.
        self.roles = self.write("roles.toml", translated.stdout.replace('"vip-', f'"lan{number // 2}-'))
        self.notes, self.process = translated.stderr, None

    def write(self, name, text):
        path = self.directory / name
        path.write_text(text.replace("PRIORITY", str(110 - self.number % 2 * 10)).replace("DIR", str(self.directory)))
        return path

    def start(self):
        command = ["keepalived", "--dont-fork", "--log-console", "--no-syslog", "--vrrp", "--use-file", self.config]
        if self.is_translated:
            command = [QUORATE, "run", "--config", self.roles, "--name", f"host{self.number}", "--seeds", SEED]
        with (self.directory / "log").open("a") as log:
            self.process = subprocess.Popen([*self.enter, *command], stdout=log, stderr=log)

    def stop(self):
        self.process.terminate()
        self.process.wait()

    def kill(self):
        """Leaves the address behind, as a killed keepalived does."""
        self.stop()
        shell("ip address add 192.0.2.10 dev eth0", *self.enter)

    def adopt(self):
        """Starts beside that address, by following the error's advice."""
        self.start()
        if self.is_translated:
            advice = wait_for("the advice", lambda: re.search("`(ip address .*)`", (self.directory / "log").read_text()), timeout=TIMEOUT_S)
            self.stop()
            assert self.observe()[0], "the address was removed unasked"
            shell(advice[1], *self.enter)
            self.start()

    def unplug(self):
        shell(f"ip link set l{self.number} down")

    def plug(self):
        shell(f"ip link set l{self.number} up")

    def sicken(self):
        self.write("sick", "")

    def heal(self):
        (self.directory / "sick").unlink()

    def wait(self):
        """Outlasts the default hook_timeout."""
        time.sleep(60)

    def observe(self):
        """The virtual addresses, whether the service runs, and the arguments of the last hook."""
        addresses = sorted(
            f"{address['local']}/{address['prefixlen']} {link['ifname']}" + " deprecated" * ("deprecated" in address)
            for link in json.loads(shell("ip -json address", *self.enter))
            for address in link["addr_info"]
            if address["scope"] == "global" and link["ifname"] != "eth1" and address["local"] not in ("192.0.2.1", "192.0.2.2")
        )
        runs = subprocess.run(["flock", "-w", "0.2", self.directory / "service", "true"], check=False).returncode != 0
        hook = self.directory / "hook"
        return addresses, runs, hook.read_text().strip() if hook.exists() else ""


def settle(hosts):
    """Returns what the hosts have, once that includes an address and has stopped changing."""
    seen, since, end = None, 0, time.monotonic() + TIMEOUT_S
    while time.monotonic() < end:
        now = [host.observe() for host in hosts]
        if now != seen:
            seen, since = now, time.monotonic()
        elif time.monotonic() - since >= STABLE_S and any(addresses for addresses, _, _ in now):
            return now
        time.sleep(2)
    raise AssertionError(f"the hosts do not settle: {seen}\n{(hosts[0].directory / 'log').read_text()}")


def history(network, case, is_translated, root):
    a, b = hosts = [Host(2 * network + n, case, is_translated, root) for n in range(2)]
    states = []
    for step in (a.start, b.start, *(getattr(a, name) for name in case.steps.split())):
        step()
        states.append((step.__name__, settle(hosts)))
    for host in hosts:
        host.stop()
    return states, a.notes


def main():
    assert os.getpid() == 1, __doc__
    names, failed = sys.argv[2:] or list(CASES), 0
    shell(f"ip link set lo up; ip link add back up address 02:00:00:00:00:01 type bridge; ip address add {SEED}/24 dev back")
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory, ThreadPoolExecutor(8) as pool:
        root = Path(directory)
        Cluster([QUORATE, "serve"], {"n": Member(SEED)}, root).form()
        runs = [[pool.submit(history, 2 * n + side, CASES[name], side, root) for side in range(2)] for n, name in enumerate(names)]
        for name, pair in zip(names, runs, strict=True):
            if error := pair[0].exception() or pair[1].exception():
                failed += 1
                print(f"FAILED {name}: {error}", flush=True)
                continue
            (theirs, _), (ours, notes) = (run.result() for run in pair)
            difference = CASES[name].difference
            passes = (ours != theirs) == bool(difference) and difference in notes
            failed += not passes
            print(f"{'passed' if passes else 'FAILED'} {name}", flush=True)
            for (step, want), (_, got) in zip(theirs, ours, strict=True):
                if want != got:
                    print(f"  after {step}:\n    keepalived {want}\n    quorate    {got}", flush=True)
    print(f"{len(names) - failed} passed, {failed} failed")
    return failed


sys.exit(main())
