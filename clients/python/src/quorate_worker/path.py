"""Chooses the path to one leader: direct, or through another replica. See docs/internals/client-protocol.md.

Another path takes over only if a new connection works there, and after that neither the old connection nor a new one
works on the current path. So a busy or dead leader, a full link or an outage of all paths changes nothing.
If only the old connection stays silent, a new one replaces it.
"""

import asyncio
import contextlib
import math
import random
import time

from quorate.v1.path_pb2 import ProbePathRequest

from .dial import Connection
from .path_trial import FAILURES, Replicas, Trials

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
# How long a probe may stay without a response after a new connection has worked on its path.
_STALL_SECONDS = 1.5
# The connection may only be full, so a second stall within this time may last as long.
_REPLACEMENT_SECONDS_MIN = 10


class Paths:
    def __init__(self, trials: Trials, replicas: Replicas) -> None:
        self._trials, self._replicas = trials, replicas
        self._returns, self._replaced_at = 0, -math.inf

    async def replacement(self, current: Connection | None, overdue: asyncio.Event) -> Connection:
        """Waits until the current connection fails, if there is one, and returns one that works."""
        if not current:
            return (await self._search(None))[0]
        pause = OVERDUE_SECONDS
        while True:
            await asyncio.sleep(pause)
            await overdue.wait()
            overdue.clear()
            began = time.monotonic()
            if current.id and (found := await self._check(current)):
                return found
            pause = OVERDUE_SECONDS if time.monotonic() - began < _DOUBT_SECONDS else _BUSY_PAUSE_SECONDS

    async def wait_for_direct_path(self) -> None:
        while True:
            await asyncio.sleep(_RETURN_SECONDS << min(self._returns, 5))
            direct = next(filter(self._trials.is_direct, self._other_paths(None)), None)
            if direct and (connection := await self._open_within(direct, _SEARCH_SECONDS)):
                await connection.close()
                self._returns += 1
                return

    async def _check(self, current: Connection) -> Connection | None:
        """Returns None if the current connection works."""
        found = None
        try:
            async with asyncio.timeout(None) as confirmed:
                probe = asyncio.create_task(self._confirm(current, confirmed))
                try:
                    found, took = await self._search(current)
                    # This comes last, so that the current path does not lose to one that was tried after an outage.
                    limit = _STAGGER_SECONDS + 2 * took
                    is_other = not self._is_same(found, current)
                    if is_other and (again := await self._open_within(current, limit, current.id)):
                        unused, found = found, again
                        await unused.close()
                    if self._is_same(found, current):
                        is_repeated = time.monotonic() - self._replaced_at < _REPLACEMENT_SECONDS_MIN
                        await asyncio.sleep((_REPLACEMENT_SECONDS_MIN if is_repeated else _STALL_SECONDS) + 2 * took)
                        self._replaced_at = time.monotonic()
                    replacement, found = found, None
                    return replacement
                finally:
                    probe.cancel()
        except TimeoutError:
            pass
        finally:
            if found:
                await found.close()
        return None

    async def _search(self, current: Connection | None) -> tuple[Connection, float]:
        """Waits until a path works. Returns its connection, and how long that took."""

        async def attempt(path: Connection, shares: bool, position: int) -> None:
            await asyncio.sleep(position * _STAGGER_SECONDS)
            began = time.monotonic()
            with contextlib.suppress(*FAILURES):
                opening = self._trials.share(path) if shares else self._trials.open(path, current.id if current else 0)
                opened.append((await opening, time.monotonic() - began))

        opened: list[tuple[Connection, float]] = []
        scale = 1
        while True:
            is_urgent = not current and not self._replicas.had_direct_path
            waited = time.monotonic() - self._replicas.first_leader_at if is_urgent else 0
            await asyncio.sleep(_DOUBT_SECONDS - waited)
            plan = enumerate(self._plan(current))
            pending = {asyncio.create_task(attempt(*trial, position)) for position, trial in plan}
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
                    await unused.close()
            await asyncio.sleep(random.uniform(0.5, 1) * _SEARCH_PAUSE_SECONDS * scale)
            scale = min(2 * scale, 8)

    def _plan(self, current: Connection | None) -> list[tuple[Connection, bool]]:
        """The paths to try, and whether over their open connections. The current path comes last."""
        others = self._other_paths(current)
        plan = [(path, False) for path in (*others, current) if path]
        if self._replicas.had_direct_path:
            return plan
        # A load balancer may send a new connection to the replica that has just failed.
        return [(path, True) for path in others if not current] + 2 * plan

    async def _open_within(self, path: Connection, seconds: float, replaces: int = 0) -> Connection | None:
        with contextlib.suppress(*FAILURES):
            async with asyncio.timeout(seconds):
                return await self._trials.open(path, replaces)
        return None

    def _is_same(self, one: Connection, other: Connection) -> bool:
        """All direct paths count as one."""
        is_direct = self._trials.is_direct(one)
        return is_direct == self._trials.is_direct(other) and (is_direct or one.address == other.address)

    def _other_paths(self, current: Connection | None) -> list[Connection]:
        """The direct path comes first, and the others in random order."""
        paths = [path for path in self._replicas.connections() if path.id]
        if current:
            paths = [path for path in paths if not self._is_same(path, current)]
        return sorted(paths, key=lambda path: (not self._trials.is_direct(path), random.random()))

    async def _confirm(self, connection: Connection, check: asyncio.Timeout) -> None:
        """Ends the check if the connection responds. A proxy can fail one call and pass the next."""
        while True:
            with contextlib.suppress(*FAILURES):
                await self._trials.probe(connection, ProbePathRequest())
                check.reschedule(0)
                return
            await asyncio.sleep(_STAGGER_SECONDS)
