"""Keeps a copy of a pool's routes up to date from one replica after another, by the rules of pool_routes.proto."""

import asyncio
import bisect
import logging
import random
import time
from collections.abc import Callable
from dataclasses import dataclass

import grpc
from grpc import StatusCode
from quorate.v1.pool_routes_pb2 import WatchRoutesRequest, WatchRoutesResponse
from quorate.v1.pool_routes_pb2_grpc import PoolRoutesStub

from . import timers
from .attempts import FINAL_CODES, RETRY_SECONDS_MIN
from .errors import Rejected, is_too_large
from .login import Token
from .topology import WARNING_SECONDS, Topology

log = logging.getLogger(__name__)
# The limit doubles after each silence, because the cause may be a slow link or a busy cluster.
SILENCE_SECONDS_MIN, SILENCE_SECONDS_MAX = 3, 24
# A wrong password costs the replica a hash.
REJECTED_PAUSE_SECONDS = 3


@dataclass(frozen=True, slots=True)
class Owner:
    """The worker on which the item `key` is ready. Each later owner has a higher token."""

    key: str
    name: str
    address: str
    token: int


class RouteTable:
    def __init__(self, topology: Topology, token: Token | None, pool: str) -> None:
        # An item without a ready owner has None.
        self.items: dict[str, Owner | None] = {}
        # The keys of `items` in order. None until a prefix is used, so that other routers do not pay for it.
        self._keys: list[str] | None = None
        self.position = b""
        self.current_at = self._warned_at = time.monotonic()
        self._topology, self._token, self._pool = topology, token, pool
        self._node_id, self._silence = 0, SILENCE_SECONDS_MIN
        # Set and replaced at each update.
        self._changed = asyncio.Event()
        self.task = asyncio.create_task(self._follow())
        self.task.add_done_callback(lambda _: self._changed.set())

    def token(self, key: str) -> int:
        return owner.token if (owner := self.items.get(key)) else 0

    def ready_under(self, prefix: str) -> list[Owner]:
        if self._keys is None:
            self._keys = sorted(self.items)
        first = bisect.bisect_left(self._keys, prefix)
        end = bisect.bisect_right(self._keys, prefix, first, key=lambda key: key[: len(prefix)])
        return [owner for key in self._keys[first:end] if (owner := self.items[key])]

    async def wait(self, condition: Callable[[], object]) -> None:
        while not self.task.done():
            if condition():
                return
            await self._changed.wait()
        if not self.task.cancelled():
            self.task.result()
        raise grpc.aio.UsageError("the routes or their channel are closed")

    async def _follow(self) -> None:
        delay = 0.0
        while not self._topology.closed:
            began, code, rejected = time.monotonic(), None, False
            try:
                why = await self._attempt()
            except grpc.aio.AioRpcError as error:
                code, why = error.code(), error.details() or ""
                rejected = code in FINAL_CODES or is_too_large(error)
            now = time.monotonic()
            if code and rejected and not self.position:
                raise Rejected(code.name, why)
            if now > max(self.current_at, self._warned_at) + WARNING_SECONDS:
                self._warned_at = now
                log.warning("cannot update the routes of pool %s: %s", self._pool, why)
            delay = min(max(2 * delay if now - began < 1 else 0, RETRY_SECONDS_MIN), timers.REDIAL)
            await asyncio.sleep(REJECTED_PAUSE_SECONDS if rejected else random.uniform(delay / 2, delay))

    async def _attempt(self) -> str:
        """Reads from the next replica, and returns or raises why that ended."""
        if not (replica := self._topology.replica_after(self._node_id)):
            if denial := self._topology.denial():
                raise denial
            return self._topology.describe()
        self._node_id, channel = replica
        token = self._token.value if self._token else ""
        try:
            try:
                await self._read(channel, token)
            except grpc.aio.AioRpcError as error:
                if error.code() != StatusCode.UNAUTHENTICATED or not self._token:
                    raise
                async with asyncio.timeout(self._silence):
                    await self._token.renew(channel, token)
        except TimeoutError:
            self._silence = min(2 * self._silence, SILENCE_SECONDS_MAX)
            return "no response"
        except (asyncio.CancelledError, grpc.aio.UsageError):
            # gRPC raises these when the topology closes a broken connection.
            if self.task.cancelling():
                raise
        return "the stream ended"

    async def _read(self, channel: grpc.aio.Channel, token: str) -> None:
        request = WatchRoutesRequest(pool=self._pool, position=self.position)
        stream = PoolRoutesStub(channel).WatchRoutes(request, metadata=(("token", token),) if token else ())
        try:
            while await self._update(stream):
                self._silence = SILENCE_SECONDS_MIN
                self._changed.set()
                self._changed = asyncio.Event()
        finally:
            stream.cancel()

    async def _update(self, stream: grpc.aio.UnaryStreamCall[WatchRoutesRequest, WatchRoutesResponse]) -> bool:
        """Applies the responses up to the next position. Returns False if the stream ends first."""
        items = self.items
        changes: dict[str, Owner | None] = {}
        deleted: set[str] = set()
        while True:
            async with asyncio.timeout(self._silence):
                response = await stream.read()
            if not isinstance(response, WatchRoutesResponse):
                return False
            if response.snapshot:
                items, changes, deleted = {}, {}, set()
            for owner in response.owners:
                name, address = owner.name, owner.address
                changes.update((item.key, Owner(item.key, name, address, item.token)) for item in owner.items)
            changes.update(dict.fromkeys(response.unserved))
            for key in response.deleted:
                changes.pop(key, None)
                deleted.add(key)
            if response.position:
                break
        if items is not self.items:
            self._keys = None
        elif self._keys is not None:
            for key in (items.keys() & deleted) - changes.keys():
                del self._keys[bisect.bisect_left(self._keys, key)]
            for key in changes:
                if key not in items:
                    bisect.insort(self._keys, key)
        for key in deleted:
            items.pop(key, None)
        items.update(changes)
        if response.current or not self.position:
            self.current_at = time.monotonic()
        self.items, self.position = items, response.position
        return True
