"""Real replicas, and a client of theirs for blocking tests."""

import asyncio
import contextlib
import hashlib
import secrets
import threading

import grpc
import launcher
from quorate.v1.cluster_pb2 import WatchTopologyRequest
from quorate.v1.cluster_pb2_grpc import ClusterStub
from quorate_worker import LeaderChannel, Login

HOST, ENVIRONMENT = launcher.HOST, launcher.ENVIRONMENT
WAIT_SECONDS = 60
LOOP = asyncio.new_event_loop()
threading.Thread(target=LOOP.run_forever, daemon=True).start()


def wait_for(condition):
    return launcher.wait_for("a condition", condition, timeout=WAIT_SECONDS, pause=0.05)


def block_on(start):
    async def run():
        return await asyncio.wait_for(start(), WAIT_SECONDS)

    return asyncio.run_coroutine_threadsafe(run(), LOOP).result()


class Cluster(launcher.Cluster):
    def __init__(self, program, directory, names="abc", flags=(), advertised=HOST, closed=False, scheme="", **client):
        """A `closed` cluster has a secret and listens on all interfaces, and its channel is the operator's."""
        super().__init__([program, "serve", *flags], launcher.on_loopback(names, advertised), directory)
        # USER:PASSWORD of `worker` and of `operator`.
        self.logins = {}
        if closed:
            secret = secrets.token_hex(32)
            (directory / "secret").write_text(secret)
            self.settings |= {"bind": "0.0.0.0", "secret_file": directory / "secret"}
            for login in ("worker", "operator"):
                self.logins[login] = f"quorate-{login}:{hashlib.sha256(f'quorate-{login}:{secret}'.encode()).hexdigest()}"
            client["login"] = Login(*self.logins["operator"].split(":"))
        self.addresses = {name: member.address for name, member in self.members.items()}
        self.channel = block_on(lambda: LeaderChannel(scheme + self.seeds, **client).__aenter__())

    def __enter__(self):
        self.start(*self.members)
        return self

    def __exit__(self, *error):
        super().__exit__(*error)
        block_on(self.channel.close)

    kill = launcher.Cluster.stop

    def reconnect(self, **client):
        block_on(self.channel.close)
        self.channel = block_on(lambda: LeaderChannel(self.seeds, **client).__aenter__())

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
