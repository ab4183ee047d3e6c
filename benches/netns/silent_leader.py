"""Measures how quickly a silent leader is replaced, and how often a working one is. Needs root and iproute2."""

import argparse
import asyncio
import ctypes
import itertools
import json
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable
from pathlib import Path

from cluster import Cluster
from gateway import CallError
from hosts import COUNT, Hosts, isolate_benchmark

WRITE_INTERVAL = 0.004
STEADY_INTERVAL = 0.02
LATENCY_CALLS = 200
NEEDLESS_ELECTIONS_MAX = 2
PR_SET_THP_DISABLE = 41
SYNC_LOOP = "import os, sys\nf = os.open(sys.argv[1], os.O_CREAT | os.O_WRONLY)\nwhile True: os.pwrite(f, bytes(1 << 20), 0); os.fsync(f)"


class Calls:
    """Calls that run concurrently, with the times at which each successful one was sent and acknowledged."""

    def __init__(self) -> None:
        self.succeeded: list[tuple[float, float]] = []
        self.failures: list[str] = []
        self.running: set[asyncio.Task[None]] = set()

    def start(self, call: Awaitable[None]) -> None:
        task = asyncio.create_task(self.record(call))
        self.running.add(task)
        task.add_done_callback(self.running.discard)

    async def record(self, call: Awaitable[None]) -> None:
        sent = time.monotonic()
        try:
            await call
            self.succeeded.append((sent, time.monotonic()))
        except CallError as error:
            self.failures.append(str(error))

    async def finish(self, timeout: float) -> None:
        if self.running:
            for task in (await asyncio.wait(self.running, timeout=timeout))[1]:
                task.cancel()
                self.failures.append("no response")


async def failover(cluster: Cluster, fault: str) -> tuple[float, list[str]]:
    """Returns the milliseconds from the fault until a write sent after it is acknowledged, and the failed calls."""
    leader, _ = await cluster.settle()
    followers = (gateway for host, gateway in itertools.cycle(enumerate(cluster.gateways)) if host != leader)
    calls = Calls()

    async def write() -> None:
        while True:
            calls.start(next(followers).put("key"))
            await asyncio.sleep(WRITE_INTERVAL)

    writer = asyncio.create_task(write())
    while True:
        await asyncio.sleep(random.uniform(0.5, 0.7))
        # With short timeouts, leadership can move by itself. The fault must not hit a follower.
        previous, (leader, _) = leader, await cluster.settle()
        if leader == previous:
            break
    began = time.monotonic()
    cluster.inject(fault, leader)
    injected = time.monotonic()
    while not (after := [acknowledged for sent, acknowledged in calls.succeeded if sent > injected]):
        if time.monotonic() > injected + 30:
            raise SystemExit(f"{cluster.system} did not recover; its logs are in {cluster.directory}")
        await asyncio.sleep(0.05)
    writer.cancel()
    await calls.finish(timeout=1)
    # A leader that returns within the election timeout would count as a false suspicion, not as a failure.
    await asyncio.sleep(began + 1 - time.monotonic())
    cluster.repair(fault, leader)
    return (min(after) - began) * 1000, calls.failures


def start_clusters(options: argparse.Namespace, directory: Path) -> list[Cluster]:
    holder = ("--memory-holder",) if options.memory_holder else ()
    systems: dict[str, tuple[Path | None, tuple[str, ...]]] = {"quorate": (options.quorate, holder), "etcd": (options.etcd, ())}
    if options.tuned:
        systems["quorate-tuned"] = options.quorate, (*holder, f"--leader-silence-min-ms={options.tuned}")
        systems["etcd-10-50"] = options.etcd, ("--heartbeat-interval=10", "--election-timeout=50")
    return [
        Cluster(system, program, Hosts(options.round_trip_ms / 2), directory, options.as_pid_1, flags)
        for system, (program, flags) in systems.items()
        if program
    ]


def describe(cluster: Cluster, options: argparse.Namespace) -> dict[str, object]:
    setting = {"leader_silence_min_ms": options.tuned} if cluster.system == "quorate-tuned" else {}
    return {"system": cluster.system, "round_trip_ms": options.round_trip_ms, **setting}


async def latency(options: argparse.Namespace, directory: Path) -> bool:
    """One request at a time, to each system in turn. The client has no delay to any member."""
    leaders = {cluster: (await cluster.settle())[0] for cluster in start_clusters(options, directory)}
    for op, (offset, member) in itertools.product(("put", "get"), enumerate(("the leader", "a follower"))):
        times: dict[Cluster, list[float]] = {cluster: [] for cluster in leaders}
        for _, cluster in itertools.product(range(LATENCY_CALLS), leaders):
            gateway = cluster.gateways[(leaders[cluster] + offset) % COUNT]
            began = time.monotonic()
            await (gateway.put("key") if op == "put" else gateway.get("key"))
            times[cluster].append((time.monotonic() - began) * 1000)
        for cluster, taken in times.items():
            print(json.dumps(describe(cluster, options) | {"op": f"{op} at {member}", "p50_ms": round(statistics.median(taken), 2)}))
    if leaders != {cluster: (await cluster.settle())[0] for cluster in leaders}:
        print("a leader changed during the measurement", file=sys.stderr)
        return False
    return True


async def failovers(options: argparse.Namespace, directory: Path) -> bool:
    if options.no_huge_pages and ctypes.CDLL(None).prctl(PR_SET_THP_DISABLE, *map(ctypes.c_ulong, (1, 0, 0, 0))):
        raise SystemExit("cannot turn huge pages off")
    clusters = start_clusters(options, directory)
    for cluster in clusters:
        leader, _ = await cluster.settle()
        for index in range(options.state_mb):
            await cluster.gateways[leader].put(f"state/{index}", bytes(1 << 20))
    passed = True
    for fault in options.fault.split(","):
        results = [[await failover(cluster, fault) for cluster in clusters] for _ in range(options.rounds)]
        for cluster, rounds in zip(clusters, zip(*results, strict=True), strict=True):
            gaps = [round(gap, 1) for gap, _ in rounds]
            failures = [failure for _, failed in rounds for failure in failed]
            figures = {"p50_ms": statistics.median(gaps), "failed": len(failures), "gaps_ms": gaps}
            print(json.dumps(describe(cluster, options) | {"fault": fault, "state_mb": options.state_mb} | figures), flush=True)
            if failures and cluster.system.startswith("quorate"):
                print(failures[0], file=sys.stderr)
                passed = False
    return passed


async def watch(cluster: Cluster, delay_ms: float, first_term: int, seconds: float) -> bool:
    calls, end = Calls(), time.monotonic() + seconds
    for index in itertools.takewhile(lambda _: time.monotonic() < end, itertools.count()):
        gateway = cluster.gateways[index % COUNT]
        calls.start(gateway.put("key") if index % 2 else gateway.get("key"))
        await asyncio.sleep(STEADY_INTERVAL)
    await calls.finish(timeout=15)
    elections = (await cluster.settle())[1] - first_term
    longest_ms = round(max(acknowledged - sent for sent, acknowledged in calls.succeeded) * 1000)
    figures = {"elections": elections, "calls": len(calls.succeeded), "failed": len(calls.failures), "longest_ms": longest_ms}
    print(json.dumps({"delay_ms": delay_ms, "seconds": seconds} | figures), flush=True)
    for failure in calls.failures[:3]:
        print(failure, file=sys.stderr)
    return elections <= NEEDLESS_ELECTIONS_MAX and not calls.failures


async def steady(options: argparse.Namespace, directory: Path) -> bool:
    clusters = {delay_ms: Cluster("quorate", options.quorate, Hosts(delay_ms), directory) for delay_ms in (0, 20)}
    terms = {delay_ms: (await cluster.settle())[1] for delay_ms, cluster in clusters.items()}
    start_noise(directory)
    return all(await asyncio.gather(*(watch(cluster, delay, terms[delay], options.seconds) for delay, cluster in clusters.items())))


def start_noise(directory: Path) -> None:
    for _ in range(4):
        subprocess.Popen(["sh", "-c", "while :; do :; done"])
    subprocess.Popen([sys.executable, "-c", SYNC_LOOP, directory / "noise"])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", type=Path, required=True, help="the quorate binary")
    scenarios = parser.add_subparsers(required=True)
    faults = scenarios.add_parser("failover", help="the gap after a fault at the leader, seen through the followers")
    requests = scenarios.add_parser("latency", help="the time of a put and of a linearizable get, at the leader and at a follower")
    requests.set_defaults(run=latency, tuned=None, as_pid_1=False, memory_holder=False)
    for scenario in (faults, requests):
        scenario.add_argument("--etcd", type=Path, help="an etcd binary to alternate with")
        scenario.add_argument("--round-trip-ms", type=float, default=0, help="the mean delay to add between two members")
    faults.add_argument("--tuned", type=int, metavar="MS", help="add Quorate with this leader_silence_min_ms, and etcd with a 50 ms timeout")
    faults.add_argument("--fault", default="freeze,cut", help="any of freeze, cut, kill and kill-both (also the memory holder), with commas")
    faults.add_argument("--rounds", type=int, default=9)
    faults.add_argument("--state-mb", type=int, default=0, help="store this much data first")
    faults.add_argument("--as-pid-1", action="store_true", help="give each member a PID namespace, as a container does")
    faults.add_argument("--memory-holder", action="store_true", help="start Quorate with it; kill-both is then like a kill without it")
    faults.add_argument("--no-huge-pages", action="store_true", help="turn transparent huge pages off for all members")
    faults.set_defaults(run=failovers)
    quiet = scenarios.add_parser("steady", help="needless elections on a busy host, without and with 20 ms of delay")
    quiet.add_argument("--seconds", type=float, default=600)
    quiet.set_defaults(run=steady)
    options = parser.parse_args()
    if unknown := set(getattr(options, "fault", "cut").split(",")) - {"freeze", "cut", "kill", "kill-both"}:
        parser.error(f"unknown fault: {', '.join(unknown)}")
    isolate_benchmark()
    directory = Path(tempfile.mkdtemp(prefix="quorate-silent-"))
    if not asyncio.run(options.run(options, directory)):
        print(f"failed; the logs are in {directory}", file=sys.stderr)
        return 1
    shutil.rmtree(directory, ignore_errors=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
