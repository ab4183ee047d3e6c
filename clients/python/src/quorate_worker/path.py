"""Tests the paths to one leader: direct, or through a replica that relays. See docs/clients.md and path.proto.

Another path takes over only if a new connection works there, and after that neither the old connection nor a new one
works on the current path. So a busy or dead leader, a full link or an outage of all paths changes nothing.
"""

import asyncio
import contextlib
import random
import time
from collections.abc import Callable

import grpc
from quorate.v1.error_pb2 import LeaderHint
from quorate.v1.path_pb2 import ProbePathRequest
from quorate.v1.path_pb2_grpc import PathsStub

from .config import Tls
from .dial import Connection, Dialer, Options

# A response that takes longer puts the path in doubt.
OVERDUE_SECONDS = 0.25
# How long a probe or a redial may take before new connections are tried. Most failovers are over by then.
_DOUBT_SECONDS = 0.5
# Each path starts this long after the one before it. The current path's last chance lasts at least as long.
_STAGGER_SECONDS = 0.25
# These double with each search that finds no path, up to three times.
_SEARCH_SECONDS, _SEARCH_PAUSE_SECONDS = 5, 0.5
# The pause after a check that opened connections. More checks would add to the load of a busy leader or link.
_BUSY_PAUSE_SECONDS = 5
# The interval between the checks of the direct path. It doubles with each return, up to five times.
_RETURN_SECONDS = 5
# More than a jumbo frame.
_PADDING = bytes(10_000)
_FAILURES = (grpc.aio.AioRpcError, OSError, ValueError)


class Paths:
    """A path is given by a connection to its first replica. `connections` returns those that need no tunnel."""

    def __init__(
        self, leader: LeaderHint, tls: Tls | None, options: Options, connections: Callable[[], list[Connection]]
    ) -> None:
        self._leader, self._tls, self._options, self._connections = leader, tls, options, connections
        self._returns = 0

    async def replacement(self, current: Connection | None, overdue: asyncio.Event) -> Connection:
        """Waits until the current path fails, if there is one, and returns a new connection on another."""
        if not current:
            return (await self._search(None))[0]
        pause = OVERDUE_SECONDS
        while True:
            await asyncio.sleep(pause)
            await overdue.wait()
            overdue.clear()
            began = time.monotonic()
            if current.id and self._other_paths(current) and (found := await self._check(current)):
                return found
            pause = OVERDUE_SECONDS if time.monotonic() - began < _DOUBT_SECONDS else _BUSY_PAUSE_SECONDS

    async def wait_for_direct_path(self) -> None:
        while True:
            await asyncio.sleep(_RETURN_SECONDS << min(self._returns, 5))
            paths = self._other_paths(None)
            if paths and self._is_direct(paths[0]) and await self._works(paths[0], _SEARCH_SECONDS):
                self._returns += 1
                return

    async def _check(self, current: Connection) -> Connection | None:
        """Returns None if the current path works."""
        found = None
        try:
            async with asyncio.timeout(None) as confirmed:
                probe = asyncio.create_task(_confirm(current, confirmed))
                try:
                    found, took = await self._search(current)
                    # This comes last, so that the current path does not lose to one that was tried after an outage.
                    if not await self._works(current, _STAGGER_SECONDS + 2 * took):
                        replacement, found = found, None
                        return replacement
                finally:
                    probe.cancel()
        except TimeoutError:
            pass
        finally:
            if found:
                await found.channel.close()
        return None

    async def _search(self, current: Connection | None) -> tuple[Connection, float]:
        """Waits until another path works. Returns its connection, and how long that took."""

        async def attempt(path: Connection, position: int) -> None:
            await asyncio.sleep(position * _STAGGER_SECONDS)
            began = time.monotonic()
            with contextlib.suppress(*_FAILURES):
                opened.append((await self._open(path, current.id if current else 0), time.monotonic() - began))

        opened: list[tuple[Connection, float]] = []
        scale = 1
        while True:
            await asyncio.sleep(_DOUBT_SECONDS)
            paths = enumerate(self._other_paths(current))
            pending = {asyncio.create_task(attempt(path, position)) for position, path in paths}
            try:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_SEARCH_SECONDS * scale):
                        while pending and not opened:
                            _, pending = await asyncio.wait(pending, return_when="FIRST_COMPLETED")
                if opened:
                    return opened.pop(0)
            finally:
                for task in pending:
                    task.cancel()
                for unused, _took in opened:
                    await unused.channel.close()
            await asyncio.sleep(random.uniform(0.5, 1) * _SEARCH_PAUSE_SECONDS * scale)
            scale = min(2 * scale, 8)

    async def _works(self, path: Connection, seconds: float) -> bool:
        try:
            async with asyncio.timeout(seconds):
                connection = await self._open(path, 0)
        except _FAILURES:
            return False
        await connection.channel.close()
        return True

    async def _open(self, path: Connection, replaces: int) -> Connection:
        """Returns a new connection to the leader, once large packets have passed both ways."""
        relayed = not self._is_direct(path)
        dialer = self._tunnel_dialer(path.address) if relayed else Dialer(path.address, self._tls, self._options)
        dialer.direct = path.direct
        connection = await dialer.connect()
        connection.address, connection.relayed = path.address, relayed
        try:
            if connection.first_report.node_id != self._leader.node_id:
                raise ValueError("another replica responds")
            request = ProbePathRequest(padding=_PADDING, relayed=relayed, replaces=replaces)
            await PathsStub(connection.channel).Probe(request)
        except BaseException:
            await connection.channel.close()
            raise
        return connection

    def _tunnel_dialer(self, relay: str) -> Dialer:
        options = dict(self._options)
        # TLS verifies the authority.
        options.setdefault("grpc.default_authority", options.get("grpc.ssl_target_name_override", self._leader.address))
        options |= {"grpc.http_proxy": f"http://{relay}", "grpc.enable_http_proxy": 1}
        return Dialer(f"node-{self._leader.node_id}.quorate.invalid:443", self._tls, list(options.items()))

    def _is_direct(self, path: Connection) -> bool:
        return not path.relayed and path.first_report.node_id == self._leader.node_id

    def _other_paths(self, current: Connection | None) -> list[Connection]:
        """The direct path comes first, and the others in random order."""
        paths = [path for path in self._connections() if path.id]
        if current:
            paths = [path for path in paths if path.address != current.address]
            paths = [path for path in paths if current.relayed or not self._is_direct(path)]
        return sorted(paths, key=lambda path: (not self._is_direct(path), random.random()))


async def _confirm(connection: Connection, check: asyncio.Timeout) -> None:
    """Ends the check if the connection responds."""
    with contextlib.suppress(grpc.aio.AioRpcError):
        await PathsStub(connection.channel).Probe(ProbePathRequest())
        check.reschedule(0)
