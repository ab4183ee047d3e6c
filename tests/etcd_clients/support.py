"""A three-replica cluster on loopback, and helpers for the tests of real etcd clients."""

import json
import os
import signal
import socket
import subprocess
import time
import urllib.request

# Nothing takes this long, even on a busy machine.
TIMEOUT_SECONDS = 180
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def free_ports(count):
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [each.getsockname()[1] for each in sockets]
    for each in sockets:
        each.close()
    return ports


def fetch(url, body=None):
    data = None if body is None else json.dumps(body).encode()
    with OPENER.open(url, data, timeout=TIMEOUT_SECONDS) as response:
        return response.read().decode()


def wait_for(what, probe, errors=(OSError,)):
    """Returns the first true result of `probe`. Until then, `errors` mean that a server is not ready yet."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    last_error = None
    while time.monotonic() < deadline:
        try:
            if result := probe():
                return result
        except errors as error:
            last_error = error
        time.sleep(0.2)
    raise TimeoutError(f"timed out waiting for {what}") from last_error


class Processes:
    """Starts programs with their output in `directory`, and kills them at the end."""

    def __init__(self, directory):
        self.directory = directory
        self.started = []

    def start(self, name, command, **options):
        with open(self.directory / f"{name}.log", "w") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True, **options)
        self.started.append(process)
        return process

    def kill(self, process):
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()

    def close(self):
        for process in reversed(self.started):
            self.kill(process)


class Cluster:
    def __init__(self, binary, processes):
        self.binary = binary
        ports = free_ports(9)
        ports = {name: ports[3 * at : 3 * at + 3] for at, name in enumerate("abc")}
        replicas = ",".join(f"{name}=127.0.0.1:{a}/{b}/{c}" for name, (a, b, c) in ports.items())
        # The running replicas, by client address.
        self.replicas = {}
        for name, (port, _, _) in ports.items():
            command = [binary, "serve", "--name", name, "--replicas", replicas, "--bind", "127.0.0.1"]
            command += ["--http", "off", "--data-dir", processes.directory / name]
            self.replicas[f"127.0.0.1:{port}"] = processes.start(f"quorate-{name}", command)
        for address in self.replicas:
            wait_for(address, lambda address=address: fetch(f"http://{address}/readyz"))

    def urls(self):
        return [f"http://{address}" for address in self.replicas]

    def leader(self):
        def is_leader(address):
            status = json.loads(fetch(f"http://{address}/v3/maintenance/status", {}))
            return status.get("leader") == status["header"]["member_id"]

        return wait_for("a leader", lambda: next(filter(is_leader, self.replicas), None))

    def kill_leader(self):
        process = self.replicas.pop(self.leader())
        process.kill()
        process.wait()

    def calls(self, method):
        """The completed calls of a gRPC method at all running replicas, by status code."""
        counts = {}
        for url in self.urls():
            for line in fetch(f"{url}/metrics").splitlines():
                if line.startswith("grpc_server_handled_total") and f'grpc_method="{method}"' in line:
                    code, count = line.split('"')[1], float(line.split()[-1])
                    if count:
                        counts[code] = counts.get(code, 0) + count
        return counts
