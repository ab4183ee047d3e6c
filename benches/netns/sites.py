"""Measures failover among five members in three regions. Needs root and iproute2."""

import argparse
import asyncio
import json
import random
import shutil
import statistics
import sys
import tempfile
import time
from dataclasses import asdict, dataclass
from pathlib import Path

import availability
from cluster import Cluster
from hosts import Hosts, isolate_benchmark
from partial_trial import warm_up

ROUND_TRIPS_MS = {"ab": 30, "ac": 60, "bc": 90}
JITTER = 0.1
# The region of each member, in the order of the list. Each region comes last once.
ORDERS = ("aabbc", "caabb", "bbcaa")
FAULTS = ("kill", "freeze")
# Long enough for an election timeout of either system, so that a split election shows in full.
FAULT_SECONDS = 6
CALM_SECONDS = 2


@dataclass(frozen=True)
class Round:
    gap_ms: int
    new_terms: int
    recovered: bool


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", type=Path, required=True, help="the quorate binary")
    parser.add_argument("--etcd", type=Path, help="an etcd binary to compare with")
    parser.add_argument("--writer", type=Path, required=True, help="the binary built from writer/")
    parser.add_argument("--order", action="append", choices=ORDERS, help="by default all")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("use at least one round")
    for program in (options.quorate, options.etcd, options.writer):
        if program and not program.is_file():
            parser.error(f"{program} is not a file")
    return options


def hosts_in(order: str) -> Hosts:
    def delay_ms(source: int, target: int) -> float:
        round_trip = ROUND_TRIPS_MS.get("".join(sorted(order[source] + order[target])), 0)
        return round_trip / 2 * random.uniform(1 - JITTER, 1 + JITTER)

    hosts = Hosts(count=len(order))
    hosts.delay_packets(delay_ms)
    return hosts


async def make_leader(cluster: Cluster, host: int) -> None:
    leader, _ = await cluster.settle()
    if leader != host:
        status = await cluster.gateways[host].call("maintenance/status", {})
        await cluster.gateways[leader].call("maintenance/transfer-leadership", {"targetID": status["header"]["member_id"]})


async def run_round(cluster: Cluster, fault: str, host: int) -> Round:
    await make_leader(cluster, host)
    await asyncio.sleep(CALM_SECONDS)
    await warm_up(cluster, ["writer"])
    leader, term = await cluster.settle()
    if leader != host:
        raise RuntimeError("the leader changed before the fault")
    cluster.inject(fault, host)
    began = time.monotonic()
    await asyncio.sleep(FAULT_SECONDS)
    ended = time.monotonic()
    writes = [write for write in availability.parse(cluster.log("writer")) if write.due >= began]
    cluster.repair(fault, host)
    _, last_term = await cluster.settle()
    recovered = any(write.is_on_time and write.due > ended - 1 for write in writes)
    return Round(round(1000 * availability.longest_gap(writes, began, ended)), last_term - term, recovered)


async def measure(system: str, program: Path, hosts: Hosts, order: str, options: argparse.Namespace) -> None:
    directory = Path(tempfile.mkdtemp(prefix="quorate-sites-"))
    api, flags = ("native", ("--profile=region",)) if system == "quorate" else ("etcd", ())
    leader, neighbour = order.index("a"), order.rindex("a")
    with Cluster(system, program.absolute(), hosts, directory, flags=flags) as cluster:
        await cluster.settle()
        # etcd's client does best with the one member that is near and never fails.
        endpoints = cluster.seeds if system == "quorate" else cluster.members[hosts.names[neighbour]].address
        cluster.spawn("writer", [*hosts.command(neighbour), options.writer.absolute(), f"-api={api}", f"-endpoints={endpoints}", "-duration=1h"])
        for fault in FAULTS:
            rounds = []
            for _ in range(options.rounds):
                rounds.append(await run_round(cluster, fault, leader))
                print(system, order, fault, rounds[-1], file=sys.stderr)
            setting = {"system": system, "order": order, "fault": fault}
            print(json.dumps(setting | {"p50_ms": statistics.median_low(one.gap_ms for one in rounds), "each": [asdict(one) for one in rounds]}))
        for gateway in cluster.gateways:
            gateway.close()
    shutil.rmtree(directory)


async def compare(order: str, options: argparse.Namespace) -> None:
    """Both systems run side by side, so that a slow period of the machine affects both."""
    systems = [(system, program, hosts_in(order)) for system, program in (("quorate", options.quorate), ("etcd", options.etcd)) if program]
    await asyncio.gather(*(measure(*system, order, options) for system in systems))


def main() -> None:
    options = parse_options()
    isolate_benchmark()
    for order in options.order or ORDERS:
        asyncio.run(compare(order, options))


if __name__ == "__main__":
    main()
