"""Keeps a connection to one address."""

import asyncio
import contextlib
import logging
import math
import time
from collections.abc import Callable, Coroutine

import grpc

from . import timers
from .dial import FAILURES, Connection, Dialer, ReplicaStopping
from .waiting import jitter, sleep_patiently, until, wait_at_most

log = logging.getLogger(__name__)
# An address that has failed for this long is logged, once. A restart takes less.
FAILING_SECONDS = 10


def next_redial(last: float, another_responds: bool) -> float:
    """There is no hurry while another replica responds, because that one names the next leader."""
    if not last:
        return timers.REDIAL_MIN
    if another_responds:
        return min(max(2 * last, timers.REDIAL), timers.REDIAL_MAX)
    return min(2 * last, timers.REDIAL)


class Redialer:
    """Replaces a connection that breaks or falls silent, which also resolves its host name again.

    A silent connection stays open until then. A replica that was only paused would take its end for a crash.
    """

    def __init__(
        self,
        dialer: Dialer,
        watch: Callable[[Connection], Coroutine[None, None, None]],
        on_failure: Callable[[str], None],
        on_lost: Callable[[], None],
        any_responds: Callable[[], bool],
        has_leader: Callable[[], bool],
        may_be_hidden: Callable[[], bool],
    ) -> None:
        self._dialer, self._watch, self._may_be_hidden = dialer, watch, may_be_hidden
        self._on_failure, self._on_lost, self._any_responds = on_failure, on_lost, any_responds
        self._has_leader = has_leader
        # A replica that stops in good order is usually back soon, and may be the next leader.
        self._has_stopped = False
        self._held: Connection | None = None
        self._released = asyncio.Event()
        self._warn_at = time.monotonic() + FAILING_SECONDS
        # Ends the wait for the next dial.
        self.hurry = asyncio.Event()
        self.task = asyncio.create_task(self._run())

    async def _run(self) -> None:
        delay, has_responded = 0.0, False
        async with asyncio.TaskGroup() as watchers:
            while True:
                await self._dial(watchers)
                has_broken = has_responded and not self._has_stopped
                seems_dead = has_broken and not self._is_reporting() and self._any_responds()
                if self._is_reporting():
                    began, has_responded, self._has_stopped = time.monotonic(), True, False
                    self.hurry.clear()
                    with contextlib.suppress(TimeoutError):
                        async with until(self._wait_for_silence):
                            await self._released.wait()
                    self._warn_at = time.monotonic() + FAILING_SECONDS
                    if time.monotonic() - began > timers.REDIAL:
                        delay = 0
                        self._on_lost()
                delay = next_redial(delay, self._any_responds())
                pause = jitter(delay)
                # Behind a load balancer, the members' own addresses usually never work.
                if not has_responded and self._may_be_hidden():
                    await asyncio.sleep(pause * timers.REDIAL_HIDDEN / timers.REDIAL_MAX)
                else:
                    await wait_at_most(self.hurry, pause)
                if seems_dead and self._has_leader():
                    await wait_at_most(self.hurry, jitter(timers.REDIAL_MAX) - pause)
                self.hurry.clear()

    async def _dial(self, watchers: asyncio.TaskGroup) -> None:
        if self._is_reporting():
            return
        try:
            connection = await self._dialer.connect()
        except FAILURES as error:
            if not self._is_reporting():
                self._on_failure(_describe(error))
                if time.monotonic() >= self._warn_at:
                    log.warning("cannot connect to the replica at %s: %s", self._dialer.address, _describe(error))
                    self._warn_at = math.inf
            return
        try:
            if self._is_reporting():
                return
            if self._held:
                self._held.reports.cancel()
                await self._released.wait()
            self._held = connection
            self._released.clear()
            watchers.create_task(self._hold(connection))
        finally:
            if self._held is not connection:
                await connection.close()

    async def _hold(self, connection: Connection) -> None:
        try:
            await self._watch(connection)
        except FAILURES as error:
            self._has_stopped = isinstance(error, ReplicaStopping)
            self._on_failure(_describe(error))
        finally:
            self._held = None
            self._released.set()

    def _is_reporting(self) -> bool:
        return self._held is not None and self._held.is_reporting

    async def _wait_for_silence(self) -> None:
        while self._held and self._held.is_reporting:
            await sleep_patiently(self._held.reported_at + timers.REPORT_TIMEOUT - time.monotonic())


def _describe(error: Exception) -> str:
    if isinstance(error, grpc.aio.AioRpcError):
        return error.details() or error.code().name
    return str(error) or "no response"
