"""A fake cluster that hands each call to the test."""

import asyncio
from functools import partial

import grpc
from grpc import StatusCode as Code
from quorate.v1.cluster_pb2 import MemberInfo, Topology, WatchTopologyRequest
from quorate.v1.error_pb2 import LeaderHint
from quorate.v1.path_pb2 import ProbePathRequest

from quorate_worker import LeaderChannel


class Arrival:
    def __init__(self, node, request, context):
        self.node, self.request, self.context = node, request, context
        self.headers = dict(context.invocation_metadata())
        self.id = self.headers.get("quorate-request-id")
        self.result = asyncio.Future()

    async def respond(self, response):
        await self.context.write(response)
        self.result.set_result(None)

    def fail(self, code, **trailers):
        trailers = tuple((f"quorate-{key.replace('_', '-')}", str(value)) for key, value in trailers.items())
        self.result.set_result((code, "scripted", trailers))


class Routes(grpc.GenericRpcHandler):
    def __init__(self, fake, node):
        self.fake, self.node = fake, node

    def service(self, details):
        if details.method.endswith("/RenewToken"):
            return None
        if details.method.endswith("/JoinPool"):
            return grpc.stream_stream_rpc_method_handler(partial(self.fake.serve, self.node))
        if details.method.endswith("/Probe"):
            return grpc.unary_unary_rpc_method_handler(self.fake.probe)
        serve = self.fake.watch if details.method.endswith("/WatchTopology") else self.fake.serve
        return grpc.unary_stream_rpc_method_handler(partial(serve, self.node))


class Fake:
    def __init__(self):
        self.arrivals, self.elected, self.cluster_id = asyncio.Queue(), asyncio.Event(), b"fake"
        self.servers = {node: grpc.aio.server(handlers=[Routes(self, node)]) for node in (1, 2, 3)}
        self.addresses = {n: f"127.0.0.1:{s.add_insecure_port('127.0.0.1:0')}" for n, s in self.servers.items()}
        # The connection that each forwarded probe has named for replacement.
        self.replaced = set()
        # The ordinary topology streams so far: one for each connection. Then the hurried ones that are open.
        self.watches = self.hurried_watches = 0
        # Whether only hurried streams name a new leader.
        self.staggers_forever = False
        # While this is set, the probes for the leader are counted and get no response.
        self.is_leader_slow, self.held_probes = False, 0
        # This many more forwarded probes fail, as they do for a dead leader.
        self.failing_probes = 0
        # The cluster id and the node that a new topology stream reports at the address of another node.
        self.impostors = {}
        self.elect(1, 1)

    def elect(self, node, term):
        self.leader = LeaderHint(node_id=node, term=term, address=self.addresses[node])
        self.elected.set()
        self.elected = asyncio.Event()

    async def probe(self, request, context):
        if "quorate-forward" in dict(context.invocation_metadata()):
            self.replaced.add(ProbePathRequest.FromString(request).replaces)
            if self.failing_probes:
                self.failing_probes -= 1
                await context.abort(Code.UNAVAILABLE, "cannot reach the leader")
            if self.is_leader_slow:
                self.held_probes += 1
                await asyncio.Future()
        return b""

    async def watch(self, node, request, context):
        is_hurried = WatchTopologyRequest.FromString(request).hurried
        self.watches += not is_hurried
        self.hurried_watches += is_hurried
        try:
            await self.report(node, context, is_hurried)
        finally:
            self.hurried_watches -= is_hurried

    async def report(self, node, context, is_hurried):
        members = [MemberInfo(node_id=each, client_address=address) for each, address in self.addresses.items()]
        cluster_id, node = self.impostors.get(node, (None, node))
        await context.send_initial_metadata([("quorate-connection-id", "7")])
        while elected := self.elected:
            report = Topology(node_id=node, leader=self.leader, members=members)
            report.cluster_id = self.cluster_id if cluster_id is None else cluster_id
            await context.write(report.SerializeToString())
            await elected.wait()
            if self.staggers_forever and not is_hurried:
                await asyncio.Future()

    async def serve(self, node, request, context):
        self.arrivals.put_nowait(arrival := Arrival(node, request, context))
        if status := await arrival.result:
            await context.abort(*status)

    async def at(self, node):
        arrival = await self.arrivals.get()
        assert arrival.node == node
        return arrival

    async def redirect(self, node, to, term):
        leader = {"leader_id": to, "leader_term": term, "leader_address": self.addresses[to]}
        (await self.at(node)).fail(Code.FAILED_PRECONDITION, outcome="not-executed", **leader)


def with_channel(**options):
    async def run(test):
        fake = Fake()
        for server in fake.servers.values():
            await server.start()
        try:
            async with asyncio.timeout(60), LeaderChannel(fake.addresses[3], **options) as channel:
                await test(fake, channel)
        finally:
            for server in fake.servers.values():
                await server.stop(None)

    return lambda test: lambda: asyncio.run(run(test))
