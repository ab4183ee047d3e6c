"""One trial of partial_failures.py: a new cluster, two writers and one fault."""

import asyncio
import signal
import time
from dataclasses import dataclass
from pathlib import Path
from threading import Barrier

import availability
from cluster import Cluster
from hosts import Hosts
from link_faults import LinkFault

WARM_UP_WRITES = 30
WARM_UP_TIMEOUT = 30
PROXY = "127.0.0.1:2379"


@dataclass(frozen=True)
class Trial:
    system: str
    program: Path
    writer: Path
    fault: str
    seconds: int

    async def run(self, directory: Path, all_ready: Barrier) -> dict[str, availability.Round]:
        """Returns the figures of each measured client, by its `system` in the records."""
        hosts = Hosts()
        client = hosts.add_client_host()
        fault = LinkFault(self.fault, hosts, client)
        with Cluster(self.system, self.program, hosts, directory) as cluster:
            await cluster.settle()
            writers = self.start_writers(cluster, client[0])
            await warm_up(cluster, writers)
            await asyncio.to_thread(all_ready.wait, WARM_UP_TIMEOUT)
            leader, first_term = await cluster.settle()
            fault.inject(leader)
            began = time.monotonic()
            # The fault stays until the last write that counts has had its time.
            await asyncio.sleep(self.seconds + availability.ON_TIME_SECONDS)
            if exited := [name for name, process in cluster.processes.items() if process.poll() is not None]:
                raise RuntimeError(f"{', '.join(exited)} exited during the trial")
            cluster.stop(*writers, by=signal.SIGTERM)
            fault.check_effect(leader)
            # The bridge's own traffic is not filtered, but the old leader's uplink may be full.
            statuses = [await gateway.call("maintenance/status", {}) for host, gateway in enumerate(cluster.gateways) if host != leader]
            new_terms = max(int(status["raftTerm"]) for status in statuses) - first_term
            for gateway in cluster.gateways:
                gateway.close()
        hosts.remove()
        return {
            name: availability.measure(availability.parse(cluster.log(name)), began, began + self.seconds, new_terms)
            for name in writers
            if name != "unmeasured"
        }

    def start_writers(self, cluster: Cluster, namespace: str) -> list[str]:
        on_host = ["nsenter", f"--net=/run/netns/{namespace}"]
        if self.system == "quorate":
            cluster.spawn("proxy", [*on_host, self.program, "proxy", f"--seeds={cluster.seeds}", f"--listen={PROXY}"])
            writers = {"quorate": ("native", cluster.seeds), "quorate-proxy": ("etcd", PROXY)}
        else:
            # The second writer gives both systems the same load, which decides what a slow uplink does.
            writers = dict.fromkeys(("etcd", "unmeasured"), ("etcd", cluster.seeds))
        for name, (api, endpoints) in writers.items():
            flags = [f"-api={api}", f"-endpoints={endpoints}", f"-prefix={name}", f"-duration={self.seconds + 3 * WARM_UP_TIMEOUT}s"]
            cluster.spawn(name, [*on_host, self.writer, *flags])
        return list(writers)


async def warm_up(cluster: Cluster, writers: list[str]) -> None:
    deadline = time.monotonic() + WARM_UP_TIMEOUT
    for name in writers:
        while sum(write.is_on_time for write in availability.parse(cluster.log(name))[-WARM_UP_WRITES:]) < WARM_UP_WRITES:
            if time.monotonic() > deadline:
                raise RuntimeError(f"the writer {name} was not served before the fault")
            await asyncio.sleep(0.1)
