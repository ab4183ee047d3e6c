"""Calls Quorate's leader, whichever replica that is. See docs/clients.md."""

import asyncio
import contextlib
import itertools
import os
import random
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Protocol, Self, TypeVar

import grpc
from quorate.v1.client_pb2 import RegisterRequest
from quorate.v1.client_pb2_grpc import ClientsStub
from quorate.v1.cluster_pb2 import WatchTopologyRequest
from quorate.v1.cluster_pb2_grpc import ClusterStub
from quorate.v1.common_pb2 import RequestId
from quorate.v1.data_pb2_grpc import DataStub
from quorate.v1.id_pb2_grpc import IdsStub
from quorate.v1.index_pb2_grpc import IndexStub, SegmentIndexesStub
from quorate.v1.query_pb2_grpc import QueryStub
from quorate.v1.root_pb2_grpc import RootStub
from quorate.v1.session_pb2_grpc import SessionsStub
from quorate.v1.timestamp_pb2_grpc import TimestampsStub

# By default, gRPC waits up to two minutes before it redials a server that was down.
CHANNEL_OPTIONS = [("grpc.initial_reconnect_backoff_ms", 100), ("grpc.max_reconnect_backoff_ms", 500)]
ATTEMPT_SECONDS = 10
TOPOLOGY_SILENCE_SECONDS = 12
FINAL_CODES = {
    grpc.StatusCode.INVALID_ARGUMENT,
    grpc.StatusCode.OUT_OF_RANGE,
    grpc.StatusCode.PERMISSION_DENIED,
    grpc.StatusCode.UNAUTHENTICATED,
    grpc.StatusCode.UNIMPLEMENTED,
}


class WriteRequest(Protocol):
    @property
    def request(self) -> RequestId: ...


Request = TypeVar("Request")
Write = TypeVar("Write", bound=WriteRequest)
Response = TypeVar("Response")


class Rejected(Exception):
    """The cluster rejected a request. `reason` is a `Reason` without its prefix, or else the gRPC code."""

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(message)
        self.reason = reason


class Replica:
    """The services of one replica."""

    def __init__(self, address: str) -> None:
        self.channel = grpc.aio.insecure_channel(address, CHANNEL_OPTIONS)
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


class Coordinator:
    """A client of the cluster. A call waits for as long as there is no leader; bound it with `asyncio.timeout`."""

    def __init__(self, seeds: Sequence[str]) -> None:
        self._replicas: dict[str, Replica] = {}
        self._watchers: list[asyncio.Task[None]] = []
        for seed in seeds:
            self._connect(seed)
        self._leader = self._replicas[seeds[0]]
        self._term = 0
        self._leader_changed: asyncio.Future[None] = asyncio.Future()
        self._client_id = b""
        self._registering = asyncio.Lock()
        self._sequences = itertools.count(1)
        self._in_flight: set[int] = set()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        for watcher in self._watchers:
            watcher.cancel()
        await asyncio.wait(self._watchers)
        for replica in self._replicas.values():
            await replica.channel.close(None)

    async def read(
        self, method: "Callable[[Replica], grpc.aio.UnaryUnaryMultiCallable[Request, Response]]", request: Request
    ) -> Response:
        """Makes a call that is safe to repeat."""
        return await self.on_leader(lambda leader: method(leader)(request, timeout=ATTEMPT_SECONDS))

    async def write(
        self, method: "Callable[[Replica], grpc.aio.UnaryUnaryMultiCallable[Write, Response]]", request: Write
    ) -> Response:
        """Makes a call with a request id, so that it is applied once however often it is resent."""
        attempts = 0

        def attempt(leader: Replica) -> Awaitable[Response]:
            nonlocal attempts
            attempts += 1
            return method(leader)(request, timeout=ATTEMPT_SECONDS)

        client_id = await self._register()
        sequence = next(self._sequences)
        self._in_flight.add(sequence)
        request.request.CopyFrom(RequestId(client_id=client_id, sequence=sequence, floor=min(self._in_flight)))
        try:
            return await self.on_leader(attempt)
        except Rejected as error:
            if error.reason != "CLIENT_UNKNOWN":
                raise
            # The cluster evicts idle clients. If the write was sent more than once, its outcome is now unknown.
            if self._client_id == client_id:
                self._client_id = b""
            if attempts > 1:
                raise
        finally:
            self._in_flight.remove(sequence)
        return await self.write(method, request)

    async def on_leader(self, use: Callable[[Replica], Awaitable[Response]]) -> Response:
        """Runs `use` until it returns or is rejected. A new leader cancels it and starts it again."""
        while True:
            changed: asyncio.Future[Any] = self._leader_changed
            attempt = asyncio.ensure_future(use(self._leader))
            try:
                await asyncio.wait([attempt, changed], return_when=asyncio.FIRST_COMPLETED)
                if attempt.done():
                    return attempt.result()
            except grpc.aio.AioRpcError as error:
                self._follow_or_raise(error)
            except (ConnectionError, TimeoutError):
                pass
            finally:
                attempt.cancel()
                await asyncio.gather(attempt, return_exceptions=True)
            await asyncio.wait([changed], timeout=random.uniform(0.01, 0.1))

    def _follow_or_raise(self, error: grpc.aio.AioRpcError) -> None:
        trailers = error.trailing_metadata() or grpc.aio.Metadata()
        reason = trailers.get("quorate-reason")
        if reason or error.code() in FINAL_CODES:
            raise Rejected(str(reason or error.code().name), error.details() or "") from None
        self._follow(str(trailers.get("quorate-leader-address", "")), int(trailers.get("quorate-leader-term") or 0))

    def _follow(self, address: str, term: int) -> None:
        if not address or term <= self._term:
            return
        self._term = term
        leader = self._connect(address)
        if leader is not self._leader:
            self._leader = leader
            self._leader_changed.set_result(None)
            self._leader_changed = asyncio.Future()

    def _connect(self, address: str) -> Replica:
        if address not in self._replicas:
            self._replicas[address] = Replica(address)
            self._watchers.append(asyncio.create_task(self._watch_topology(self._replicas[address])))
        return self._replicas[address]

    async def _watch_topology(self, replica: Replica) -> None:
        while True:
            # With thousands of workers, set `hurried` only while a call is waiting.
            stream = replica.cluster.WatchTopology(WatchTopologyRequest(hurried=True))
            try:
                with contextlib.suppress(grpc.aio.AioRpcError, TimeoutError):
                    async with asyncio.timeout(TOPOLOGY_SILENCE_SECONDS) as silence:
                        async for topology in stream:
                            silence.reschedule(asyncio.get_running_loop().time() + TOPOLOGY_SILENCE_SECONDS)
                            self._follow(topology.leader.address, topology.leader.term)
                            for member in topology.members:
                                self._connect(member.client_address)
            finally:
                stream.cancel()
            await asyncio.sleep(0.2)

    async def _register(self) -> bytes:
        async with self._registering:
            if not self._client_id:
                client_id = os.urandom(16)
                await self.read(lambda q: q.clients.Register, RegisterRequest(client_id=client_id))
                self._client_id = client_id
            return self._client_id
