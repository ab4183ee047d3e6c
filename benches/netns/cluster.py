"""Three members of Quorate or etcd, one on each host."""

import asyncio
import os
import signal
import subprocess
import time
from pathlib import Path

from gateway import CallError, Gateway
from hosts import COUNT, Hosts

QUOTA = str(4 << 30)


class Cluster:
    """With `as_pid_1`, each member is the first process of its own PID namespace, as in a container."""

    def __init__(
        self, system: str, program: Path, hosts: Hosts, directory: Path, as_pid_1: bool = False, flags: tuple[str, ...] = ()
    ) -> None:
        self.flags = flags
        self.system, self.program, self.hosts, self.directory, self.as_pid_1 = system, program, hosts, directory, as_pid_1
        self.gateways = [Gateway(address) for address in hosts.addresses]
        self.processes = [self.start(host) for host in range(COUNT)]

    def arguments(self, host: int) -> list[str]:
        members = list(zip(self.hosts.names, self.hosts.addresses, strict=True))
        name, address = members[host]
        common = ["--name", name, "--data-dir", str(self.directory / name), *self.flags]
        if self.system.startswith("quorate"):
            replicas = ",".join(f"{member}={at}" for member, at in members)
            return ["serve", *common, "--replicas", replicas, "--quota-backend-bytes", QUOTA]
        client, peer = f"http://{address}:2379", f"http://{address}:2380"
        return [
            *common,
            f"--initial-cluster={','.join(f'{member}=http://{at}:2380' for member, at in members)}",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--quota-backend-bytes={QUOTA}",
            "--snapshot-count=10000",
        ]

    def start(self, host: int) -> subprocess.Popen[bytes]:
        container = ["unshare", "--pid", "--fork", "--kill-child"] if self.as_pid_1 else []
        command = [*self.hosts.command(host), *container, str(self.program), *self.arguments(host)]
        with (self.directory / f"{self.hosts.names[host]}.log").open("ab") as log:
            return subprocess.Popen(command, stdout=log, stderr=log)

    def pid(self, host: int) -> int:
        pid = self.processes[host].pid
        return int(Path(f"/proc/{pid}/task/{pid}/children").read_text()) if self.as_pid_1 else pid

    def inject(self, fault: str, host: int) -> None:
        if fault == "cut":
            self.hosts.cut_off(host)
        else:
            os.kill(self.pid(host), signal.SIGSTOP if fault == "freeze" else signal.SIGKILL)

    def repair(self, fault: str, host: int) -> None:
        self.gateways[host].close()
        if fault == "cut":
            self.hosts.reconnect(host)
        elif fault == "freeze":
            os.kill(self.pid(host), signal.SIGCONT)
        else:
            self.processes[host].wait()
            self.processes[host] = self.start(host)

    async def settle(self) -> tuple[int, int]:
        """Waits until every member serves reads and names the same leader. Returns the leader's host and the term."""
        deadline = time.monotonic() + 120
        while time.monotonic() < deadline:
            try:
                statuses = [await gateway.call("maintenance/status", {}, timeout=1) for gateway in self.gateways]
                members = [status["header"].get("member_id") for status in statuses]
                leaders = {status.get("leader") for status in statuses}
                if len(leaders) == 1 and None not in leaders:
                    await asyncio.gather(*(gateway.get("settled") for gateway in self.gateways))
                    return members.index(leaders.pop()), int(statuses[0]["raftTerm"])
            except CallError:
                pass
            await asyncio.sleep(0.1)
        raise SystemExit(f"{self.system} did not settle; its logs are in {self.directory}")
