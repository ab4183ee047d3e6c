"""Two hosts that run one program as active and standby, under `quorate run` or keepalived."""

import contextlib
import os
import shlex
import subprocess
import sys
from abc import ABC, abstractmethod
from pathlib import Path

import service
from cluster import Cluster
from hosts import Hosts

CANDIDATES = (0, 1)
PRIORITIES = (110, 100)
ROLE = "service"
CHECK = f"curl -sf -m 1 -o /dev/null 127.0.0.1:{service.PORT}"


class Log:
    """A pipe, and the process that copies it to a file, as a log collector does."""

    def __init__(self, path: Path) -> None:
        reader, self.writer = os.pipe()
        with path.open("ab") as file:
            self.collector = subprocess.Popen(["cat"], stdin=reader, stdout=file)
        os.close(reader)

    def fill(self) -> None:
        """Opens the pipe again, so that only these writes are non-blocking."""
        writer = os.open(f"/proc/self/fd/{self.writer}", os.O_WRONLY | os.O_NONBLOCK)
        with contextlib.suppress(BlockingIOError):
            while True:
                os.write(writer, b" " * 4095 + b"\n")
        os.close(writer)


class Pair(ABC):
    system: str

    def __init__(self, directory: Path) -> None:
        self.hosts = Hosts()
        self.directory = directory / self.system
        self.directory.mkdir()
        self.supervisors: dict[int, subprocess.Popen[bytes]] = {}
        self.logs = [Log(self.directory / f"supervisor-{host}.log") for host in CANDIDATES]

    @abstractmethod
    def supervisor_command(self, host: int) -> list[str]: ...

    def command_on_host(self, host: int) -> list[str]:
        return [*self.hosts.command(host), *self.supervisor_command(host)]

    def program(self, host: int) -> list[str]:
        return [sys.executable, "-IS", service.__file__, str(host), str(self.directory)]

    def start_supervisors(self) -> None:
        """Starts those that do not run, as a service manager does."""
        for host in CANDIDATES:
            if host not in self.supervisors or self.supervisors[host].poll() is not None:
                command = self.command_on_host(host)
                log = self.logs[host].writer
                self.supervisors[host] = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)

    async def restore(self) -> None:
        """Brings back whatever a fault has ended."""
        self.start_supervisors()


class QuoratePair(Pair):
    """Each candidate's host also has a replica, and the third host has only a replica."""

    system = "quorate"

    def __init__(self, directory: Path, binary: Path, *options: str) -> None:
        super().__init__(directory)
        self.binary, self.options = binary, options
        self.cluster = Cluster("quorate", binary, self.hosts, self.directory)

    def command(self, *arguments: str) -> list[str]:
        return [str(self.binary), *arguments, "--seeds", ",".join(f"{address}:2379" for address in self.hosts.addresses)]

    def supervisor_command(self, host: int) -> list[str]:
        candidate = ["--role", ROLE, "--name", self.hosts.names[host], "--priority", str(PRIORITIES[host])]
        address = ["--vip", f"{self.hosts.virtual_ip}/24", "--interface", self.hosts.virtual_ip_interface]
        return [*self.command("run", *candidate, *address, *self.options), "--", *self.program(host)]

    async def restore(self) -> None:
        for host, name in enumerate(self.hosts.names):
            self.cluster.gateways[host].close()
            if self.cluster.processes[name].poll() is not None:
                self.cluster.start(name)
        await self.cluster.settle()
        await super().restore()


class KeepalivedPair(Pair):
    """The check has no weight, which is keepalived's fastest way to react: one failure makes the master resign."""

    system = "keepalived"
    priorities = PRIORITIES

    def tracking(self, host: int) -> tuple[str, str]:
        """The configuration that watches the program: a definition, and its use in the instance."""
        base = self.directory / f"host-{host}"
        program_pid = shlex.quote(f"{base}.program")
        scripts = {
            "start": f"setsid {shlex.join(self.program(host))} & echo $! >{program_pid}",
            "stop": f"[ ! -e {program_pid} ] || kill -9 -$(cat {program_pid}); rm -f {program_pid}",
            "check": f"[ ! -e {program_pid} ] || {CHECK}",
        }
        for name, text in scripts.items():
            Path(f"{base}.{name}").write_text(f"#!/bin/sh\n{text}\n")
            Path(f"{base}.{name}").chmod(0o700)
        hooks = f"notify_master {base}.start\nnotify_backup {base}.stop\nnotify_fault {base}.stop"
        return f"vrrp_script check {{\nscript {base}.check\ninterval 1\n}}", f"track_script {{\ncheck\n}}\n{hooks}"

    def supervisor_command(self, host: int) -> list[str]:
        base = self.directory / f"host-{host}"
        definition, use = self.tracking(host)
        Path(f"{base}.conf").write_text(f"""
            global_defs {{
                script_user root
            }}
            {definition}
            vrrp_instance {ROLE} {{
                state BACKUP
                nopreempt
                interface {self.hosts.virtual_ip_interface}
                virtual_router_id 1
                priority {self.priorities[host]}
                advert_int 1
                virtual_ipaddress {{
                    {self.hosts.virtual_ip}/24
                }}
                {use}
            }}
        """)
        for suffix in ("program", "pid", "vrrp-pid"):
            Path(f"{base}.{suffix}").unlink(missing_ok=True)
        files = [f"--use-file={base}.conf", f"--pid={base}.pid", f"--vrrp_pid={base}.vrrp-pid"]
        return ["keepalived", "--dont-fork", "--log-console", "--no-syslog", "--vrrp", *files]
