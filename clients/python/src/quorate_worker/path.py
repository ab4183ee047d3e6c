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
from functools import partial

from . import timers
from .dial import FAILURES, Connection
from .path_doubt import Doubt, SearchBackoff
from .path_trial import Replicas, Trials
from .waiting import jitter, sleep_patiently, until


class Paths:
    def __init__(self, trials: Trials, replicas: Replicas) -> None:
        self._trials, self._replicas, self._pace = trials, replicas, replicas.pace
        self._returns, self._replaced_at = 0, -math.inf
        self._backoff = SearchBackoff()

    async def replacement(self, current: Connection | None, overdue: asyncio.Event) -> Connection:
        """Waits until the current connection fails, if there is one, and returns one that works."""
        leader_id = self._trials.leader.node_id
        if not current:
            began = time.monotonic() if self._replicas.had_direct_path else self._replicas.first_leader_at
            return await self._resolve(Doubt(leader_id, None, began))
        while True:
            await overdue.wait()
            overdue.clear()
            began = time.monotonic()
            doubt = Doubt(leader_id, current, began)
            with contextlib.suppress(TimeoutError):
                async with until(partial(doubt.confirm, current)):
                    return await self._resolve(doubt)
            # The slower the leader is, the fewer probes it gets.
            await asyncio.sleep(min(max(8 * (time.monotonic() - began), timers.PROBE_AFTER), timers.PROBE_PAUSE_MAX))

    async def wait_for_direct_path(self) -> None:
        while True:
            await asyncio.sleep(timers.RETURN_INTERVAL * 2 ** min(self._returns, 5))
            direct = next(filter(self._trials.is_direct, self._other_paths(None)), None)
            if direct and (connection := await self._open_within(direct, timers.RETURN_INTERVAL)):
                await connection.close()
                self._returns += 1
                return

    async def _resolve(self, doubt: Doubt) -> Connection:
        """Searches until a path works."""
        await doubt.wait_for_silence(timers.SILENCE)
        while True:
            backoff = self._backoff.seconds
            try:
                found = await self._search(doubt, backoff)
            except asyncio.CancelledError:
                # The probe has returned late.
                if doubt.current:
                    self._backoff.double(backoff)
                raise
            if found:
                self._backoff = SearchBackoff()
                return found
            self._backoff.double(backoff)

    async def _search(self, doubt: Doubt, backoff: float) -> Connection | None:
        """Tries one path at a time."""
        current, witness = doubt.current, None
        pause, quiet = self._pace.limit(jitter(backoff)), timers.SILENCE
        is_urgent = not current and not self._replicas.had_direct_path
        if not is_urgent:
            witness = await doubt.find_witness(self._other_paths(current), pause, self._pace)
            if not witness:
                quiet += pause
        dial_at = time.monotonic() + timers.ONE_WAY_LIMIT
        for path, shares in self._plan(current, witness):
            await doubt.wait_for_silence(quiet)
            if is_urgent and not shares and (found := await self._forward_until(path, dial_at, backoff)):
                return found
            began = time.monotonic()
            if shares:
                found = await self._share_within(path, 2 * backoff)
            else:
                limit = max(self._pace.limit(2 * backoff), timers.TRIAL_PAUSE)
                found = await self._open_within(path, limit, current.id if current else 0)
            took = time.monotonic() - began
            if found:
                return await self._give_last_chance(current, found, took) if current else found
            await asyncio.sleep(timers.TRIAL_PAUSE - took)
        # Otherwise the next search waits before it dials.
        if is_urgent or witness:
            await asyncio.sleep(pause)
        return None

    async def _forward_until(self, path: Connection, limit: float, backoff: float) -> Connection | None:
        """Gives the stagger its time, because forwarding to a dead leader fails at once."""
        while time.monotonic() < limit and self._may_wait_for(path) and path in self._replicas.connections():
            await asyncio.sleep(timers.WITNESS_INTERVAL)
            if path in self._replicas.connections() and (found := await self._share_within(path, 2 * backoff)):
                return found
        return None

    def _may_wait_for(self, path: Connection) -> bool:
        return path.last_report.leader.node_id == self._trials.leader.node_id and not self._replicas.hurry.is_on

    async def _give_last_chance(self, current: Connection, found: Connection, took: float) -> Connection:
        """This comes last, so that the current path does not lose to one that was tried after an outage."""
        try:
            if not self._is_same(found, current):
                again = await self._open_within(current, timers.TRIAL_PAUSE + 2 * took, current.id)
                if not again:
                    return found
                unused, found = found, again
                await unused.close()
            # gRPC does not show whether a full connection makes progress.
            if time.monotonic() - self._replaced_at < timers.STALL_REPEATED:
                await sleep_patiently(timers.STALL_REPEATED + 2 * took)
            else:
                await sleep_patiently(self._pace.limit(3 * timers.STALL + 2 * took))
        except BaseException:
            await found.close()
            raise
        self._replaced_at = time.monotonic()
        return found

    def _plan(self, current: Connection | None, witness: Connection | None) -> list[tuple[Connection, bool]]:
        """The paths to try, and whether over their open connections. The witness is first, the current path last."""
        others = sorted(self._other_paths(current), key=lambda path: path is not witness)
        plan = [(path, False) for path in (*others, current) if path]
        if self._replicas.had_direct_path:
            return plan
        # A load balancer may send a new connection to the replica that has just failed.
        return [(path, True) for path in others if not current] + 2 * plan

    async def _open_within(self, path: Connection, seconds: float, replaces: int = 0) -> Connection | None:
        with contextlib.suppress(*FAILURES):
            async with until(partial(sleep_patiently, seconds)):
                return await self._trials.open(path, replaces)
        return None

    async def _share_within(self, path: Connection, seconds: float) -> Connection | None:
        # A load balancer that is slow to pass messages on would take longer for a new connection.
        if self._may_wait_for(path):
            seconds = max(seconds, timers.ONE_WAY_LIMIT)
        limit, responds = time.monotonic() + timers.REPORT_TIMEOUT, asyncio.create_task(path.responds())

        async def give_up() -> None:
            await sleep_patiently(seconds)
            if responds.done() and responds.result():
                # If the replica still follows this leader, that is slow, and a new connection cannot help.
                while path.last_report.leader.node_id == self._trials.leader.node_id and time.monotonic() < limit:
                    await asyncio.sleep(timers.SILENCE)

        try:
            async with until(give_up):
                return await self._trials.share(path)
        except FAILURES:
            return None
        finally:
            responds.cancel()

    def _is_same(self, one: Connection, other: Connection) -> bool:
        """All direct paths count as one."""
        is_direct = self._trials.is_direct(one)
        return is_direct == self._trials.is_direct(other) and (is_direct or one.address == other.address)

    def _other_paths(self, current: Connection | None) -> list[Connection]:
        """The direct path comes first, and the others in random order."""
        paths = self._replicas.connections()
        if current:
            paths = [path for path in paths if not self._is_same(path, current)]
        return sorted(paths, key=lambda path: (not self._trials.is_direct(path), random.random()))
