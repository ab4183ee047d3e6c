"""Faults of one member of the store, and of Milvus' active root coordinator."""

import json
import os
import re
import signal
import subprocess
import time
import urllib.request
from collections import Counter
from contextlib import AbstractContextManager, ExitStack, nullcontext
from typing import Any, Protocol

from host_faults import (
    cut_off,
    descendants,
    firewall,
    frozen,
    powered_off,
    run,
    state_of,
)

MEMBER_FAULTS = {
    "none": "nothing happens for as long as a member's fault lasts",
    "kill-follower": "SIGKILL to a follower of the store, which stays down for 40 s",
    "freeze-follower": "SIGSTOP to a follower for 40 s",
    "off-follower": "a follower's host is powered off for 40 s",
    "cut-follower": "a follower loses its peers for 40 s, while clients still reach it",
    "quorum": "SIGKILL to a majority of the members, which stay down for 40 s",
    **{f"{kind}-leader": f"as {kind}-follower, for the leader" for kind in ("kill", "freeze", "off", "cut")},
}
COORDINATOR_FAULTS = {
    "kill": "SIGKILL to the active root coordinator",
    "term": "SIGTERM to the active root coordinator",
    "freeze": "SIGSTOP to the active root coordinator",
    "off": "the active root coordinator's host is powered off",
    "cut": "the active root coordinator loses only the store, while its callers still reach it",
}
FAULT_SECONDS = 40
# A member may also do harm when it returns.
AFTER_FAULT_SECONDS = 4
TRANSFERS_MAX = 20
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
    def mend(self) -> None: ...


class Milvus(Protocol):
    """The part of milvus.Milvus that the faults use."""

    ttl: int
    processes: dict[str, Any]
    proxies: dict[str, str]

    def active(self) -> str: ...
    def fell(self) -> list[str]: ...


def etcdctl(store: Store, member: int, *arguments: str) -> Any:
    return json.loads(run(store.etcdctl, "--endpoints", store.clients()[member], "-w", "json", *arguments))


def leases(store: Store, member: int) -> set[int]:
    """The leases that hold a Milvus session."""
    return {key["lease"] for key in etcdctl(store, member, "get", "--prefix", SESSIONS)["kvs"] if "lease" in key}


def varint(number: int) -> bytes:
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*encoded, number])


def keepalive_request(lease: int) -> str:
    """A LeaseKeepAliveRequest with its gRPC prefix, in hexadecimal."""
    message = b"\x08" + varint(lease)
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


def member_id(store: Store, member: int) -> int:
    return int(etcdctl(store, member, "endpoint", "status")[0]["Status"]["header"]["member_id"])


def move_leader(store: Store, to: int) -> None:
    leader = store.leader()
    if leader is None:
        raise RuntimeError("the store has no leader")
    if leader != to:
        run(store.etcdctl, "--endpoints", store.clients()[leader], "move-leader", f"{member_id(store, to):x}")


def member_in_use(store: Store, proxy: str) -> int:
    """The member that the proxy at this address uses."""
    with urllib.request.urlopen(f"http://{proxy}/metrics", timeout=2) as page:
        (node,) = re.findall(r"^quorate_proxy_replica (\d+)$", page.read().decode(), re.MULTILINE)
    return [member_id(store, member) for member in range(store.size)].index(int(node))


def busiest_member(store: Store, milvus: Milvus) -> int:
    """The member that the active root coordinator's proxy uses, or else the one with the most keepalive streams."""
    if milvus.proxies:
        return member_in_use(store, milvus.proxies[milvus.active()])
    return Counter(keepalive_streams(store, milvus.ttl).values()).most_common(1)[0][0]


def cut_off_rules(store: Store, member: int) -> list[str]:
    def ports(*members: int) -> str:
        return ",".join(str(store.port(each, offset)) for each in members for offset in PEER_PORTS)

    return [
        f"-m multiport --ports {ports(member)} -j DROP",
        f"-m owner --gid-owner {FIRST_GROUP + member} -m multiport --dports {ports(*range(store.size))} -j DROP",
    ]


class MemberFault:
    """One round of a fault. Creating it chooses the member and moves leadership, which takes up to a third of the TTL."""

    def __init__(self, fault: str, store: Store, milvus: Milvus) -> None:
        self.kind, _, self.role = fault.partition("-")
        self.store, self.milvus = store, milvus
        self.member = busiest_member(store, milvus) if self.role else 0
        for _ in range(TRANSFERS_MAX):
            self.healthy = (self.member + 1) % store.size
            if not self.role or (store.leader() == self.member) == (self.role == "leader"):
                break
            move_leader(store, self.member if self.role == "leader" else self.healthy)
            if milvus.proxies:
                # A proxy whose probe fails during the transfer switches to another member.
                time.sleep(1)
                self.member = busiest_member(store, milvus)

    def inject(self) -> AbstractContextManager[None]:
        process = self.store.members[self.member]
        if self.kind == "kill":
            process.kill()
        elif self.kind == "quorum":
            for member in sorted(set(self.store.members) - {self.healthy})[: self.store.size // 2 + 1]:
                self.store.members[member].kill()
        elif self.kind == "freeze":
            return frozen(process.child.pid)
        elif self.kind == "off":
            return powered_off(process.child.pid)
        elif self.kind == "cut":
            return firewall(cut_off_rules(self.store, self.member))
        return nullcontext()

    def apply(self) -> dict[str, object]:
        """Returns when each lease ended and each Milvus process exited, in seconds from the start of the fault."""
        if self.role and (self.store.leader() == self.member) != (self.role == "leader"):
            raise RuntimeError("leadership has changed before the fault")
        if self.role and self.milvus.proxies and busiest_member(self.store, self.milvus) != self.member:
            raise RuntimeError("the proxy has switched to another member before the fault")
        sessions = leases(self.store, self.healthy)
        lost: dict[int, int] = {}
        exits: dict[str, int] = {}
        began = time.monotonic()

        def observe(seconds: float) -> None:
            end = time.monotonic() + seconds
            while time.monotonic() < end:
                time.sleep(2)
                # A serializable read, so that it also works during an election.
                keys = etcdctl(self.store, self.healthy, "get", "--prefix", "--consistency=s", SESSIONS).get("kvs", [])
                now = round(time.monotonic() - began)
                for lease in sessions - {key.get("lease") for key in keys}:
                    lost.setdefault(lease, now)
                for name in self.milvus.fell():
                    exits.setdefault(name, now)

        with self.inject():
            observe(FAULT_SECONDS)
        self.store.mend()
        observe(AFTER_FAULT_SECONDS)
        return {"sessions": len(sessions), "leases_lost_s": sorted(lost.values()), "exits_s": exits}


def takeover(fault: str, store: Store, milvus: Milvus, round_end: ExitStack) -> dict[str, object]:
    """Fails the active root coordinator until `round_end`. Returns how long the standby took to hold its key."""
    process = milvus.processes[milvus.active()]
    coordinator = descendants(process.child.pid)[-1]
    revision = etcdctl(store, 0, "get", SESSIONS + "rootcoord")["header"]["revision"]
    watch = [store.etcdctl, "--endpoints", store.clients()[0], "watch", f"--rev={revision + 1}", SESSIONS + "rootcoord"]
    with subprocess.Popen(["timeout", "150", *watch], stdout=subprocess.PIPE, text=True) as events:
        try:
            # The watch must be open before the takeover, which can be faster than etcdctl's start.
            time.sleep(0.5)
            process.wanted = False
            began = time.monotonic()
            if fault == "off":
                round_end.enter_context(powered_off(process.child.pid))
            elif fault == "cut":
                ports = [store.port(member, CLIENT_PORT) for member in range(store.size)]
                round_end.enter_context(cut_off(process.child.pid, ports))
            else:
                os.kill(coordinator, {"kill": signal.SIGKILL, "term": signal.SIGTERM, "freeze": signal.SIGSTOP}[fault])
            if events.stdout is None or "PUT\n" not in events.stdout:
                raise TimeoutError("no standby took over")
            seconds, old = round(time.monotonic() - began, 3), state_of(coordinator)
            if fault == "cut" and milvus.proxies and old == "running":
                raise RuntimeError("the fenced coordinator runs beside its successor")
            return {"takeover_s": seconds, "old_process": old}
        finally:
            events.terminate()
