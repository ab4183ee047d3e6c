"""Starts clusters of Quorate or etcd for the Python tests and benchmarks. See ../README.md."""

import ipaddress
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

HOST = "127.0.0.1"
# Only a hang takes this long, even on a busy machine.
TIMEOUT_SECONDS = 180
# Both stores read settings from these variables.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("QUORATE_", "ETCD"))}
# Variables and not flags, because an earlier release ignores them.
OPEN_PORTS = ("env", "QUORATE_OPEN_PEER_PORT=true", "QUORATE_OPEN_CLIENT_PORT=true")
# Below the ephemeral range, so that no outgoing connection takes a port while its server restarts.
_UNUSED_PORTS = random.sample(range(10_000, 30_000), 20_000)

Command = Sequence[str | Path]


def free_port() -> int:
    while True:
        port = _UNUSED_PORTS.pop()
        try:
            socket.create_server((HOST, port)).close()
        except OSError:
            continue
        return port


def fetch(url: str, body: object = None, timeout: float = TIMEOUT_SECONDS, token: str = "") -> str:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    if token:
        opener.addheaders.append(("Authorization", token))
    with opener.open(url, None if body is None else json.dumps(body).encode(), timeout) as response:
        return str(response.read().decode())


def wait_for[T](what: object, probe: Callable[[], T | None], *errors: type[Exception], timeout: float = TIMEOUT_SECONDS, pause: float = 0.2) -> T:
    """Returns the first true result of `probe`. Until then, `errors` mean that a server is not ready yet."""
    deadline, last_error = time.monotonic() + timeout, None
    while time.monotonic() < deadline:
        try:
            if result := probe():
                return result
        except errors as error:
            last_error = error
        time.sleep(pause)
    raise AssertionError(f"timed out waiting for {what}") from last_error


@dataclass
class Member:
    host: str
    client_port: int = 2379
    peer_port: int = 2380
    liveness_port: int = 2382
    # The host that the other members are given, if it differs.
    advertised: str = ""
    # A command such as `nsenter`, which runs the server.
    wrapper: Command = ()

    @property
    def address(self) -> str:
        return f"{self.host}:{self.client_port}"

    @property
    def url(self) -> str:
        return f"http://{self.advertised or self.host}:{self.client_port}"

    @property
    def peer_url(self) -> str:
        return f"http://{self.advertised or self.host}:{self.peer_port}"

    @property
    def entry(self) -> str:
        """The member's address in `--replicas`."""
        ports = f":{self.client_port}/{self.peer_port}/{self.liveness_port}"
        return (self.advertised or self.host) + ports.removesuffix(":2379/2380/2382")


def on_loopback(names: Iterable[str], advertised: str = "") -> dict[str, Member]:
    return {name: Member(HOST, free_port(), free_port(), free_port(), advertised) for name in names}


class Cluster:
    """`server` is `[quorate, "serve"]`, `[quorate, "etcd"]` or `[etcd]`, with any flags after it.

    A setting such as `data_dir="a"` adds or replaces that flag, and `data_dir=None` leaves it out.
    `quorate serve` on a host beyond loopback opens its ports.
    The end of a `with` block kills every process, and adds the end of each log to an exception.
    """

    def __init__(self, server: Command, members: dict[str, Member], directory: Path | None = None, **settings: object) -> None:
        self.server, self.members, self.settings = server, members, settings
        self.directory = directory or Path(tempfile.mkdtemp(prefix="quorate-"))
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self._is_temporary = directory is None
        self._log_starts: dict[str, int] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        self.stop(*self.processes)
        if error:
            for name in self._log_starts:
                error.add_note("\n".join([f"--- {name}", *self.log(name).splitlines()[-20:]]))
        if self._is_temporary:
            shutil.rmtree(self.directory)

    @property
    def seeds(self) -> str:
        return ",".join(member.address for member in self.members.values())

    def replicas(self) -> str:
        return ",".join(f"{name}={member.entry}" for name, member in self.members.items())

    def initial_cluster(self, names: Iterable[str] = ()) -> str:
        return ",".join(f"{name}={self.members[name].peer_url}" for name in names or self.members)

    def command(self, name: str, /, **settings: object) -> Command:
        member = self.members[name]
        wrapper = member.wrapper
        flags: dict[str, object] = {"name": name, "data_dir": self.directory / name}
        if "serve" in self.server:
            flags |= {"replicas": self.replicas(), "bind": member.host, "http": "off"}
            if not ipaddress.ip_address(member.host).is_loopback:
                wrapper = [*wrapper, *OPEN_PORTS]
        else:
            flags |= {
                "initial_cluster": self.initial_cluster(),
                "listen_client_urls": f"http://{member.address}",
                "advertise_client_urls": member.url,
                "listen_peer_urls": f"http://{member.host}:{member.peer_port}",
                "initial_advertise_peer_urls": member.peer_url,
            }
        flags |= self.settings | settings
        return [*wrapper, *self.server, *(f"--{key.replace('_', '-')}={value}" for key, value in flags.items() if value is not None)]

    def start(self, *names: str, **settings: object) -> None:
        for name in names:
            self.spawn(name, self.command(name, **settings))

    def spawn(self, name: str, command: Command, **options: Any) -> subprocess.Popen[bytes]:
        """Runs any program, such as a proxy, with its output in NAME.log. `options` are those of `Popen`."""
        assert name not in self.processes or self.processes[name].poll() is not None, f"{name} is still running"
        options.setdefault("env", ENVIRONMENT)
        with (self.directory / f"{name}.log").open("ab") as log:
            self._log_starts[name] = log.tell()
            self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log, **options)
        return self.processes[name]

    def stop(self, *names: str, by: signal.Signals = signal.SIGKILL) -> None:
        for name in names:
            self.processes[name].send_signal(by)
        for name in names:
            self.processes[name].wait(TIMEOUT_SECONDS)
            del self.processes[name]

    def log(self, name: str) -> str:
        """The output since the latest start."""
        return (self.directory / f"{name}.log").read_bytes()[self._log_starts[name] :].decode(errors="replace")

    def fetch(self, name: str, path: str, body: object = None, timeout: float = TIMEOUT_SECONDS) -> str:
        assert self.processes[name].poll() is None, f"{name} has exited"
        return fetch(f"http://{self.members[name].address}{path}", body, timeout)

    def form(self) -> None:
        """Starts all members, and waits until each is ready."""
        self.start(*self.members)
        # etcd 3.4 has no /readyz.
        path = "/readyz" if "serve" in self.server else "/health"
        wait_for("the members to be ready", lambda: all(self.fetch(name, path) for name in self.members), OSError)
