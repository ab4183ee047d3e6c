"""Real clusters for the browser test. Each stops its processes when its ExitStack closes."""

import base64
import queue
import re
import subprocess
import sys
import threading
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "launcher"))
from launcher import ENVIRONMENT, HOST, Cluster, fetch, free_port, on_loopback

TIMEOUT_S = 90


def spawn(stack, *command, **options):
    process = subprocess.Popen(command, text=True, **{"stdout": subprocess.DEVNULL, **options})
    stack.callback(process.wait, TIMEOUT_S)
    stack.callback(process.terminate)
    return process


class Dev:
    """`quorate dev`, driven through its standard input."""

    def __init__(self, stack, quorate):
        command = [quorate, "dev", "--plain", "--port", "0", "--workers", "6"]
        self.process = spawn(stack, *command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.lines = queue.Queue()
        threading.Thread(target=self.read, daemon=True).start()
        self.clients, self.consoles = {}, {}
        for _ in range(3):
            name, client, console = self.expect(r"replica (\w): clients (\S+), console (\S+),")
            self.clients[name], self.consoles[name] = client, console
        (self.console,) = self.expect(r"console (\S+)$")
        self.expect("running; try")
        self.seeds = ",".join(self.clients.values())

    def read(self):
        for line in self.process.stdout:
            self.lines.put(line)
        self.lines.put(None)

    def expect(self, pattern):
        while (line := self.lines.get(timeout=TIMEOUT_S)) is not None:
            if match := re.search(pattern, line):
                return match.groups()
        raise AssertionError(f"quorate dev ended before it printed {pattern!r}")

    def send(self, command):
        print(command, file=self.process.stdin, flush=True)

    def put(self, key, value):
        body = {"key": base64.b64encode(key.encode()).decode(), "value": base64.b64encode(value.encode()).decode()}
        fetch(f"http://{self.clients['a']}/v3/kv/put", body)


class Mixed:
    """Three replicas, each with its own binary. `binaries` is by name."""

    def __init__(self, stack, binaries):
        cluster = stack.enter_context(Cluster([], on_loopback(binaries)))
        self.seeds, self.consoles = cluster.seeds, {}
        for name, binary in binaries.items():
            cluster.server, http = [binary, "serve"], f"{HOST}:{free_port()}"
            cluster.start(name, http=http)
            self.consoles[name] = f"http://{http}/"


class Closed:
    """Three replicas with a secret. Each console listens on loopback."""

    def __init__(self, stack, quorate):
        self.quorate = quorate
        self.environment = ENVIRONMENT | {"QUORATE_SECRET": subprocess.check_output([quorate, "secret", "create", "-"], text=True)}
        cluster = stack.enter_context(Cluster([quorate, "serve"], on_loopback("abc")))
        self.environment["QUORATE_SEEDS"], self.consoles = cluster.seeds, {}
        for name in cluster.members:
            http = f"{HOST}:{free_port()}"
            cluster.spawn(name, cluster.command(name, http=http), env=self.environment)
            self.consoles[name] = f"http://{http}/"
        self.cluster = cluster

    def run(self, *arguments):
        return subprocess.check_output([self.quorate, *arguments], env=self.environment, text=True).strip()

    def as_user(self, login):
        """The variables of a client with that built-in login."""
        return ENVIRONMENT | {"QUORATE_SEEDS": self.cluster.seeds, "QUORATE_USER": self.run("secret", "login", login)}
