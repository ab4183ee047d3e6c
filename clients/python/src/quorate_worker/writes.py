"""Gives writes to Quorate's own services a `RequestId`, so that each is applied once however often it is resent."""

import asyncio
import os
from collections.abc import Callable
from typing import Protocol

import grpc
from quorate.v1.client_pb2 import RegisterRequest
from quorate.v1.client_pb2_grpc import ClientsStub
from quorate.v1.common_pb2 import RequestId

from .attempts import Attempts, Headers
from .errors import Rejected, outcome_of
from .login import Token
from .topology import Route, Topology

ATTEMPT_SECONDS = 10


class WriteRequest(Protocol):
    @property
    def request(self) -> RequestId: ...


class Writes:
    def __init__(self, topology: Topology, token: Token | None) -> None:
        self._topology, self._token = topology, token
        self._client_id = b""
        self._results_max = 0
        self._numbering = asyncio.Lock()
        self._next = 1
        self._in_flight: set[int] = set()
        self._finished = asyncio.Event()

    async def send[Write: WriteRequest, Response](
        self, method: Callable[[Route], grpc.aio.UnaryUnaryMultiCallable[Write, Response]], request: Write
    ) -> Response:
        maybe_executed = 0

        async def attempt(route: Route, headers: Headers) -> Response:
            nonlocal maybe_executed
            maybe_executed += 1
            try:
                return await method(route)(request, timeout=ATTEMPT_SECONDS, metadata=headers)
            except grpc.aio.AioRpcError as error:
                if outcome_of(error) == "not-executed":
                    maybe_executed -= 1
                raise

        while True:
            request_id = await self._begin()
            try:
                request.request.CopyFrom(request_id)
                return await Attempts(self._topology, self._token).repeat(attempt)
            except Rejected as error:
                if error.reason != "CLIENT_UNKNOWN":
                    raise
                # The cluster evicts idle clients. The outcome of an earlier attempt is then lost.
                if self._client_id == request_id.client_id:
                    self._client_id = b""
                if maybe_executed:
                    raise
            finally:
                self._in_flight.remove(request_id.sequence)
                self._finished.set()

    async def _begin(self) -> RequestId:
        async with self._numbering:
            # The cluster caches every result from the oldest write in flight on, up to a limit.
            while self._in_flight and self._next - min(self._in_flight) >= self._results_max - 1:
                self._finished.clear()
                await self._finished.wait()
            if not self._client_id:
                await self._register(RegisterRequest(client_id=os.urandom(16)))
            sequence, self._next = self._next, self._next + 1
            self._in_flight.add(sequence)
            return RequestId(client_id=self._client_id, sequence=sequence, floor=min(self._in_flight))

    async def _register(self, request: RegisterRequest) -> None:
        response = await Attempts(self._topology, self._token).repeat(
            lambda to, headers: ClientsStub(to.channel).Register(request, timeout=ATTEMPT_SECONDS, metadata=headers)
        )
        self._client_id, self._results_max = request.client_id, response.answers_max
