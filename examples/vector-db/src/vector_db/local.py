"""Runs three replicas and two workers of each kind as child processes."""

import json
import random
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Self

REPLICAS = ("a", "b", "c")
WORKERS = tuple(f"{kind}-{number}" for kind in ("proxy", "data", "index", "query") for number in (1, 2))
HOST = "127.0.0.1"
WAIT_SECONDS = 120


def free_ports() -> Iterator[int]:
    """Ports below the ephemeral range, so that no outgoing connection takes one while its server restarts."""
    for port in random.sample(range(10_000, 30_000), 1000):
        try:
            socket.create_server((HOST, port)).close()
        except OSError:
            continue
        yield port


class LocalCluster:
    def __init__(self, quorate: str, directory: Path, port: int = 0, ttl: int = 5) -> None:
        ports = free_ports()
        self.directory = directory
        self.storage = directory / "storage"
        self.port = port or next(ports)
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self._quorate, self._ttl = quorate, ttl
        self._ports = {name: (next(ports), next(ports), next(ports)) for name in REPLICAS}
        self.addresses = {name: f"{HOST}:{self._ports[name][0]}" for name in REPLICAS}
        self.seeds = ",".join(self.addresses.values())

    def __enter__(self) -> Self:
        try:
            self.start(*REPLICAS, *WORKERS)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for name in list(self.processes):
            self.kill(name)

    def start(self, *names: str) -> None:
        """Starts replicas or workers, and waits until the workers have opened their sessions."""
        logs = {name: self.directory / f"{name}.log" for name in names}
        offsets = {}
        for name in names:
            with logs[name].open("ab") as log:
                offsets[name] = log.tell()
                self.processes[name] = subprocess.Popen(self._command(name), stdout=log, stderr=log)
        workers = [name for name in names if name in WORKERS]
        self.wait_for(
            f"{', '.join(workers)} to start",
            lambda: all(b"opened session" in logs[name].read_bytes()[offsets[name] :] for name in workers),
        )

    def kill(self, name: str) -> None:
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def quorate(self, *arguments: str) -> list[Any]:
        """Runs a command of the CLI and returns its JSON output."""
        command = [self._quorate, *arguments, "--seeds", self.seeds, "--output", "json"]
        output = subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout
        return [json.loads(line) for line in output.splitlines()]

    def wait_for[Result](self, what: str, condition: Callable[[], Result | None]) -> Result:
        deadline = time.monotonic() + WAIT_SECONDS
        while not (result := condition()):
            for name, process in self.processes.items():
                if process.poll() is not None:
                    log = (self.directory / f"{name}.log").read_text()[-2000:]
                    raise RuntimeError(f"{name} exited with status {process.returncode}:\n{log}")
            if time.monotonic() > deadline:
                raise TimeoutError(f"waited {WAIT_SECONDS} s for {what}")
            time.sleep(0.1)
        return result

    def _command(self, name: str) -> list[str]:
        if name in REPLICAS:
            replicas = ",".join(f"{each}={HOST}:{'/'.join(map(str, ports))}" for each, ports in self._ports.items())
            command = [self._quorate, "serve", "--replicas", replicas, "--bind", HOST, "--http", "off"]
            return [*command, "--name", name, "--data-dir", str(self.directory / name)]
        kind = name.partition("-")[0]
        command = [sys.executable, "-m", "vector_db", "worker", kind, "--name", name, "--seeds", self.seeds]
        command += ["--storage", str(self.storage), "--ttl", str(self._ttl), "--gc-interval", "5"]
        return [*command, "--listen", f"{HOST}:{self.port if kind == 'proxy' else 0}"]
