"""Faults that silence one member of the store, and what they do to Milvus' sessions.

The fault always hits the member that carries the most keepalive streams. Leadership is moved first where necessary.
The firewall rules apply only to the benchmark's own network namespace.
"""

import json
import re
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Protocol

FAULTS = {
    "freeze-follower": "SIGSTOP to a follower of the store for 30 s",
    "freeze-leader": "the same to its leader",
    "cut-follower": "a follower loses its peers for the TTL plus 5 s, while clients still reach it",
    "cut-leader": "the same for the leader",
}
FREEZE_SECONDS = 30
SESSIONS = "by-dev/meta/session/"
# Member n runs with this group id plus n, so that a firewall rule can match the connections that it opens.
FIRST_GROUP = 7000
CLIENT_PORT = 0
PEER_PORTS = (1, 3)


class Store(Protocol):
    """The part of store.Store that the faults use."""

    etcdctl: str
    size: int
    members: dict[int, Any]

    def port(self, number: int, offset: int) -> int: ...
    def clients(self) -> list[str]: ...
    def leader(self) -> int | None: ...


def run(*command: str) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def etcdctl(store: Store, member: int, *arguments: str) -> Any:
    return json.loads(run(store.etcdctl, "--endpoints", store.clients()[member], "-w", "json", *arguments))


def leases(store: Store, member: int) -> set[int]:
    """The leases that hold a Milvus session."""
    return {key["lease"] for key in etcdctl(store, member, "get", "--prefix", SESSIONS)["kvs"] if "lease" in key}


@contextmanager
def firewall(rules: list[str]) -> Iterator[None]:
    try:
        for rule in rules:
            run("iptables", "-A", "OUTPUT", "-p", "tcp", *rule.split())
        yield
    finally:
        run("iptables", "-F", "OUTPUT")


def keepalive_request(lease: int) -> str:
    """A LeaseKeepAliveRequest with its gRPC prefix, in hexadecimal."""
    message = bytearray([0x08])
    while lease > 0x7F:
        message.append(lease & 0x7F | 0x80)
        lease >>= 7
    message.append(lease)
    return (len(message).to_bytes(5, "big") + message).hex()


def keepalive_streams(store: Store, ttl: int) -> dict[int, int]:
    """The member at which each session's lease is renewed, found by counting its keepalive packets."""
    wanted = leases(store, 0)
    rules = [
        f"--dport {store.port(member, CLIENT_PORT)} -m string --algo bm --hex-string |{keepalive_request(lease)}| "
        f"-m comment --comment {lease}_{member}"
        for lease in wanted
        for member in range(store.size)
    ]
    deadline = time.monotonic() + ttl
    with firewall(rules):
        while time.monotonic() < deadline:
            matched = re.findall(r'^\[[1-9].*--comment "?(\d+)_(\d+)', run("iptables-save", "-c"), re.MULTILINE)
            found = {int(lease): int(member) for lease, member in matched}
            if found.keys() == wanted:
                return found
            time.sleep(0.5)
    raise TimeoutError("some session was not renewed for a whole TTL")


def move_leader(store: Store, to: int) -> None:
    leader = store.leader()
    if leader is None:
        raise RuntimeError("the store has no leader")
    if leader != to:
        member_id = etcdctl(store, to, "endpoint", "status")[0]["Status"]["header"]["member_id"]
        run(store.etcdctl, "--endpoints", store.clients()[leader], "move-leader", f"{member_id:x}")


@contextmanager
def frozen(store: Store, member: int) -> Iterator[None]:
    process = store.members[member].child
    process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


def cut_off_rules(store: Store, member: int) -> list[str]:
    def ports(*members: int) -> str:
        return ",".join(str(store.port(each, offset)) for each in members for offset in PEER_PORTS)

    return [
        f"-m multiport --ports {ports(member)} -j DROP",
        f"-m owner --gid-owner {FIRST_GROUP + member} -m multiport --dports {ports(*range(store.size))} -j DROP",
    ]


class SilentMember:
    """One round of a fault. Creating it chooses the member, which takes up to a third of the TTL."""

    def __init__(self, fault: str, store: Store, ttl: int) -> None:
        self.fault, self.store, self.ttl = fault, store, ttl
        self.streams = keepalive_streams(store, ttl)
        ((self.member, self.stream_count),) = Counter(self.streams.values()).most_common(1)
        self.healthy = (self.member + 1) % store.size
        if fault.endswith("leader"):
            move_leader(store, self.member)
        elif store.leader() == self.member:
            move_leader(store, self.healthy)

    def apply(self, exited: Callable[[], list[str]]) -> dict[str, object]:
        """Returns when each lease ended and each Milvus process exited, in seconds from the start of the fault."""
        if (self.store.leader() == self.member) != self.fault.endswith("leader"):
            raise RuntimeError("leadership has changed before the fault")
        lost: dict[int, int] = {}
        exits: dict[str, int] = {}
        began = time.monotonic()

        def observe(seconds: float) -> None:
            end = time.monotonic() + seconds
            while time.monotonic() < end:
                time.sleep(1)
                # A serializable read, so that it also works during an election.
                keys = etcdctl(self.store, self.healthy, "get", "--prefix", "--consistency=s", SESSIONS)["kvs"]
                now = round(time.monotonic() - began)
                for lease in self.streams.keys() - {key.get("lease") for key in keys}:
                    lost.setdefault(lease, now)
                for name in exited():
                    exits.setdefault(name, now)

        if self.fault.startswith("freeze"):
            with frozen(self.store, self.member):
                observe(FREEZE_SECONDS)
        else:
            with firewall(cut_off_rules(self.store, self.member)):
                observe(self.ttl + 5)
        # The member may do harm when it returns, and a process learns of a lost lease only at its next renewal.
        observe(self.ttl / 3 + 3)
        return {
            "sessions": len(self.streams),
            "streams_at_member": self.stream_count,
            "leases_lost_s": sorted(lost.values()),
            "exits_s": exits,
        }


def takeover(store: Store, fail_coordinator: Callable[[], None]) -> dict[str, object]:
    """Returns the time from the active root coordinator's failure until the standby holds its key."""
    revision = etcdctl(store, 0, "get", SESSIONS + "rootcoord")["header"]["revision"]
    watch = [store.etcdctl, "--endpoints", store.clients()[0], "watch", f"--rev={revision + 1}", SESSIONS + "rootcoord"]
    with subprocess.Popen(["timeout", "150", *watch], stdout=subprocess.PIPE, text=True) as events:
        try:
            fail_coordinator()
            began = time.monotonic()
            if events.stdout is None or "PUT\n" not in events.stdout:
                raise TimeoutError("no standby took over")
            return {"takeover_s": round(time.monotonic() - began, 3)}
        finally:
            events.terminate()
