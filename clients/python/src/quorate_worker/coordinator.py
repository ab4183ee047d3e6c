"""Calls the coordinator API, and applies each write at most once. See docs/internals/client-protocol.md."""

from collections.abc import Callable, Sequence

import grpc
from quorate.v1.client_pb2_grpc import ClientsStub
from quorate.v1.cluster_pb2_grpc import ClusterStub
from quorate.v1.data_pb2_grpc import DataStub
from quorate.v1.id_pb2_grpc import IdsStub
from quorate.v1.index_pb2_grpc import IndexStub, SegmentIndexesStub
from quorate.v1.query_pb2_grpc import QueryStub
from quorate.v1.root_pb2_grpc import RootStub
from quorate.v1.session_pb2_grpc import SessionsStub
from quorate.v1.timestamp_pb2_grpc import TimestampsStub
from quorate.v1.worker_health_pb2_grpc import WorkerHealthStub

from .channel import LeaderChannel
from .config import Login, Tls
from .dial import Options
from .topology import Route
from .writes import ATTEMPT_SECONDS, WriteRequest

# For channels between workers. By default, gRPC waits up to two minutes before it redials a server that was down.
CHANNEL_OPTIONS = [("grpc.initial_reconnect_backoff_ms", 100), ("grpc.max_reconnect_backoff_ms", 500)]


class Replica:
    """The services of one replica."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self.channel = channel
        self.clients = ClientsStub(self.channel)
        self.cluster = ClusterStub(self.channel)
        self.data = DataStub(self.channel)
        self.ids = IdsStub(self.channel)
        self.index = IndexStub(self.channel)
        self.segment_indexes = SegmentIndexesStub(self.channel)
        self.query = QueryStub(self.channel)
        self.root = RootStub(self.channel)
        self.sessions = SessionsStub(self.channel)
        self.timestamps = TimestampsStub(self.channel)
        self.worker_health = WorkerHealthStub(self.channel)


class Coordinator(LeaderChannel):
    """`read` and `write` wait for as long as there is no leader; bound them with `asyncio.timeout`."""

    def __init__(
        self,
        seeds: str | Sequence[str],
        *,
        tls: Tls | None = None,
        login: Login | None = None,
        request_ids: bool = False,
        options: Options = (),
    ) -> None:
        super().__init__(seeds, tls=tls, login=login, request_ids=request_ids, options=options)
        self._leader: Replica | None = None

    async def read[Request, Response](
        self, method: Callable[[Replica], grpc.aio.UnaryUnaryMultiCallable[Request, Response]], request: Request
    ) -> Response:
        """Makes a call that is safe to repeat."""
        return await self._on_leader(
            lambda route, headers: method(self._services(route))(request, timeout=ATTEMPT_SECONDS, metadata=headers)
        )

    async def write[Write: WriteRequest, Response](
        self, method: Callable[[Replica], grpc.aio.UnaryUnaryMultiCallable[Write, Response]], request: Write
    ) -> Response:
        """Makes a call with a request id, so that it is applied once however often it is resent."""
        return await self._writes.send(lambda route: method(self._services(route)), request)

    def _services(self, route: Route) -> Replica:
        if not self._leader or self._leader.channel is not route.channel:
            self._leader = Replica(route.channel)
        return self._leader
