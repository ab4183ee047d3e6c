"""The members of Quorate or etcd, one on each host."""

import asyncio
import os
import signal
import sys
import time
from pathlib import Path

from gateway import CallError, Gateway
from hosts import Hosts

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/launcher"))
import launcher

QUOTA = str(4 << 30)


class Cluster(launcher.Cluster):
    """With `as_pid_1`, each member is the first process of its own PID namespace, as in a container."""

    def __init__(
        self, system: str, program: Path, hosts: Hosts, directory: Path, as_pid_1: bool = False, flags: tuple[str, ...] = ()
    ) -> None:
        container = ["unshare", "--pid", "--fork", "--kill-child"] if as_pid_1 else []
        members = {
            name: launcher.Member(hosts.addresses[host], wrapper=[*hosts.command(host), *container]) for host, name in enumerate(hosts.names)
        }
        mode = "serve" if system.startswith("quorate") else "--snapshot-count=10000"
        super().__init__([program, mode, *flags], members, directory, quota_backend_bytes=QUOTA, bind=None, http=None)
        self.system, self.hosts, self.as_pid_1 = system, hosts, as_pid_1
        self.gateways = [Gateway(address) for address in hosts.addresses]
        self.start(*members)

    def pid(self, host: int) -> int:
        pid = self.processes[self.hosts.names[host]].pid
        return int(Path(f"/proc/{pid}/task/{pid}/children").read_text()) if self.as_pid_1 else pid

    def inject(self, fault: str, host: int) -> None:
        if fault == "kill-both":
            pid = self.pid(host)
            for holder in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
                os.kill(int(holder), signal.SIGKILL)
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
            self.processes[self.hosts.names[host]].wait()
            self.start(self.hosts.names[host])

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
                    return members.index(leaders.pop()), max(int(status["raftTerm"]) for status in statuses)
            except CallError:
                pass
            await asyncio.sleep(0.1)
        raise SystemExit(f"{self.system} did not settle; its logs are in {self.directory}")
