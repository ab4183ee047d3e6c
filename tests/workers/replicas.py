"""Real replicas, and a client of theirs for blocking tests."""

import asyncio
import contextlib
import os
import random
import socket
import subprocess
import threading
import time

import grpc
from quorate.v1.cluster_pb2 import WatchTopologyRequest
from quorate.v1.cluster_pb2_grpc import ClusterStub
from quorate_worker import LeaderChannel

HOST = "127.0.0.1"
WAIT_SECONDS = 60
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("QUORATE_", "ETCD"))}
LOOP = asyncio.new_event_loop()
threading.Thread(target=LOOP.run_forever, daemon=True).start()


def wait_for(condition):
    deadline = time.monotonic() + WAIT_SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.05)
    return result


def block_on(start):
    async def run():
        return await asyncio.wait_for(start(), WAIT_SECONDS)

    return asyncio.run_coroutine_threadsafe(run(), LOOP).result()


def free_ports():
    """Ports below the ephemeral range, so that no outgoing connection takes one while its server restarts."""
    for port in random.sample(range(10_000, 30_000), 1000):
        try:
            socket.create_server((HOST, port)).close()
        except OSError:
            continue
        yield port


class Cluster:
    def __init__(self, program, directory, names="abc", flags=(), advertised=HOST, **client):
        free = free_ports()
        ports = {name: [str(next(free)) for _ in range(3)] for name in names}
        replicas = ",".join(f"{name}={advertised}:{'/'.join(ports[name])}" for name in names)
        self.addresses = {name: f"{HOST}:{ports[name][0]}" for name in names}
        self.seeds = ",".join(self.addresses.values())
        self.processes = {}
        self._command = [program, "serve", "--replicas", replicas, "--bind", HOST, "--http", "off", *flags]
        self._directory = directory
        self.channel = block_on(lambda: LeaderChannel(self.seeds, **client).__aenter__())

    def __enter__(self):
        for name in self.addresses:
            self.start(name)
        return self

    def __exit__(self, *_):
        for name in list(self.processes):
            self.kill(name)
        block_on(self.channel.close)

    def start(self, name):
        command = [*self._command, "--name", name, "--data-dir", self._directory / name]
        with (self._directory / f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log, env=ENVIRONMENT)

    def kill(self, name):
        self.processes[name].kill()
        self.processes.pop(name).wait()

    def wait_until_whole(self):
        """Waits until every replica knows a leader, so that the next fault leaves a majority."""

        def knows_leader(address):
            with grpc.insecure_channel(address) as channel, contextlib.suppress(grpc.RpcError):
                return next(ClusterStub(channel).WatchTopology(WatchTopologyRequest())).HasField("leader")

        wait_for(lambda: all(map(knows_leader, self.addresses.values())))

    def leader(self):
        def name():
            report = block_on(lambda: ClusterStub(self.channel).WatchTopology(WatchTopologyRequest()).read())
            return next((each.name for each in report.members if each.node_id == report.leader.node_id), None)

        return wait_for(name)
