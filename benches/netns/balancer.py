"""Measures a leader kill at clients behind HAProxy in TCP mode, and at a direct one. Needs root, iproute2 and haproxy."""

import argparse
import asyncio
import json
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import availability
from cluster import Cluster
from hosts import Hosts, isolate_benchmark
from partial_trial import warm_up

CONFIG = Path(__file__).resolve().parents[2] / "deploy/balancers/haproxy-tcp.cfg"
SYSTEMS = {"quorate": (), "etcd": (), "etcd-tuned": ("--heartbeat-interval=10", "--election-timeout=50")}
# Round robin gives each member one of them.
BALANCED = ["first", "second", "third"]
FAULT_SECONDS = 4
CALM_SECONDS = 2


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", type=Path, required=True, help="the quorate binary")
    parser.add_argument("--etcd", type=Path, required=True, help="an etcd binary to compare with")
    parser.add_argument("--writer", type=Path, required=True, help="the binary built from writer/")
    parser.add_argument("--rounds", type=int, default=7)
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("use at least one round")
    return options


def start_balancer(cluster: Cluster) -> tuple[list[str], str]:
    """Returns the command prefix of a host that reaches only the balancer, and the balancer's address."""
    address = f"10.77.{cluster.hosts.subnet}.254:2379"
    lines = [line for line in CONFIG.read_text().splitlines(keepends=True) if " ssl " not in line]
    config = "".join(lines).replace("bind :2379", f"bind {address}").replace("10.0.0.", f"10.77.{cluster.hosts.subnet}.")
    (cluster.directory / CONFIG.name).write_text(config)
    cluster.spawn("haproxy", ["haproxy", "-db", "-n", "400", "-f", cluster.directory / CONFIG.name])
    name, _ = cluster.hosts.add_client_host()
    for member in cluster.hosts.addresses:
        subprocess.run(["ip", "-n", name, "route", "add", "unreachable", member], check=True)
    return ["nsenter", f"--net=/run/netns/{name}"], address


async def run_round(cluster: Cluster, writers: dict[str, list[str]]) -> dict[str, int]:
    """Returns each writer's longest gap. The writers are new, because a kill leaves none at the restarted member."""
    await asyncio.sleep(CALM_SECONDS)
    for name, command in writers.items():
        cluster.spawn(name, [*command, f"-prefix={name}"])
    await asyncio.sleep(1)
    await warm_up(cluster, [*writers])
    leader, _ = await cluster.settle()
    began = time.monotonic()
    cluster.inject("kill", leader)
    await asyncio.sleep(FAULT_SECONDS)
    ended = time.monotonic()
    cluster.stop(*writers)
    cluster.repair("kill", leader)
    await cluster.settle()
    gaps = {}
    for name in writers:
        writes = [write for write in availability.parse(cluster.log(name)) if write.due >= began]
        if not any(write.is_on_time and write.due > ended - 1 for write in writes):
            raise SystemExit(f"the writer {name} did not recover; the logs are in {cluster.directory}")
        gaps[name] = round(1000 * availability.longest_gap(writes, began, ended))
    return gaps


async def measure(system: str, options: argparse.Namespace) -> None:
    directory = Path(tempfile.mkdtemp(prefix="quorate-balancer-"))
    program, api = (options.quorate, "native") if system == "quorate" else (options.etcd, "etcd")
    with Cluster(system, program.absolute(), Hosts(), directory, flags=SYSTEMS[system]) as cluster:
        await cluster.settle()
        on_client_host, address = start_balancer(cluster)
        writer = [str(options.writer.absolute()), f"-api={api}", "-interval=10ms"]
        writers = {name: [*on_client_host, *writer, f"-endpoints={address}"] for name in BALANCED}
        writers["direct"] = [*writer, f"-endpoints={cluster.seeds}"]
        rounds = []
        for _ in range(options.rounds):
            rounds.append(await run_round(cluster, writers))
            print(system, rounds[-1], file=sys.stderr)
        medians = {
            "direct_ms": statistics.median_low(one["direct"] for one in rounds),
            "balanced_ms": statistics.median_low(one[name] for one in rounds for name in BALANCED),
            "slowest_ms": statistics.median_low(max(one[name] for name in BALANCED) for one in rounds),
        }
        print(json.dumps({"system": system, **medians, "each": rounds}))
        for gateway in cluster.gateways:
            gateway.close()
    shutil.rmtree(directory)


def main() -> None:
    options = parse_options()
    isolate_benchmark()
    for system in SYSTEMS:
        asyncio.run(measure(system, options))


if __name__ == "__main__":
    main()
