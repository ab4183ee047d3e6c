"""keepalived with `vrrp_track_process`, which learns of a crash from the kernel."""

import asyncio
import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

from hosts import MACHINE_NETWORK, ip
from pair import CANDIDATES, KeepalivedPair

PROGRAM_START_SECONDS = 1


class TrackingPair(KeepalivedPair):
    """A standby without the tracked process never takes over, so the program runs on both hosts all the time."""

    def __init__(self, directory: Path, priorities: tuple[int, int]) -> None:
        self.system, self.priorities = f"keepalived-track-{priorities[0]}", priorities
        super().__init__(directory)
        self.programs: dict[int, subprocess.Popen[bytes]] = {}
        # keepalived starts in the machine's network, so its configuration must name no interface of the machine.
        self.hosts.virtual_ip_interface = "bench-vrrp"
        for host in CANDIDATES:
            for change in ("eth0 down", "eth0 name bench-vrrp", "bench-vrrp up"):
                ip(f"-n {self.hosts.names[host]} link set {change}")
            self.interpreter(host).symlink_to(sys.executable)

    def interpreter(self, host: int) -> Path:
        """Gives the host's program a process name of its own, because all hosts share one process table."""
        return self.directory / f"{self.hosts.names[host]}-{os.getpid()}"

    def tracking(self, host: int) -> tuple[str, str]:
        # The program has two processes.
        definition = f"vrrp_track_process program {{\nprocess {self.interpreter(host).name}\nquorum 2\nweight 0\n}}"
        return definition, "track_process {\nprogram\n}"

    def command_on_host(self, host: int) -> list[str]:
        """Linux sends process events only to the machine's own namespaces. keepalived subscribes, and then enters the host's."""
        return ["nsenter", f"--net={os.environ[MACHINE_NETWORK]}", *self.supervisor_command(host), f"--namespace={self.hosts.names[host]}"]

    async def restore(self) -> None:
        for host in CANDIDATES:
            if program := self.programs.get(host):
                if program.poll() is None:
                    continue
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(program.pid, signal.SIGKILL)
            self.start_program(host)
        # keepalived can miscount processes that fork while it starts, and then misses their end.
        await asyncio.sleep(PROGRAM_START_SECONDS)
        await super().restore()

    def start_program(self, host: int) -> None:
        command = [*self.hosts.command(host), str(self.interpreter(host)), *self.program(host)[1:]]
        self.programs[host] = subprocess.Popen(command, start_new_session=True)
