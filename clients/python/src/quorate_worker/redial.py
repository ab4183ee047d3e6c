"""Keeps a connection to one address."""

import asyncio
import logging
import math
import time
from collections.abc import Callable, Coroutine

import grpc

from . import timers
from .dial import FAILURES, Connection, Dialer
from .waiting import jitter, wait_at_most

log = logging.getLogger(__name__)
# An address that has failed for this long is logged, once. A restart takes less.
FAILING_SECONDS = 10


def next_redial(last: float, another_responds: bool) -> float:
    """There is no hurry while another replica responds, because that one names the next leader."""
    if not last:
        return timers.REDIAL_MIN
    if another_responds:
        return min(max(2 * last, timers.REDIAL_MAX), timers.IDLE_MAX)
    return min(2 * last, timers.REDIAL)


class Redialer:
    """Replaces a connection that breaks or falls silent, which also resolves its host name again."""

    def __init__(
        self,
        dialer: Dialer,
        watch: Callable[[Connection], Coroutine[None, None, None]],
        on_failure: Callable[[str], None],
        on_lost: Callable[[], None],
        any_responds: Callable[[], bool],
        may_be_hidden: Callable[[], bool],
    ) -> None:
        self._dialer, self._watch, self._may_be_hidden = dialer, watch, may_be_hidden
        self._on_failure, self._on_lost, self._any_responds = on_failure, on_lost, any_responds
        # Ends the wait for the next dial.
        self.hurry = asyncio.Event()
        self.task = asyncio.create_task(self._run())

    async def _run(self) -> None:
        delay, has_responded, warn_at = 0.0, False, time.monotonic() + FAILING_SECONDS
        while True:
            try:
                connection = await self._dialer.connect(may_wait=self._any_responds)
            except FAILURES as error:
                self._on_failure(_describe(error))
                if time.monotonic() >= warn_at:
                    log.warning("cannot connect to the replica at %s: %s", self._dialer.address, _describe(error))
                    warn_at = math.inf
            else:
                began, has_responded = time.monotonic(), True
                await self._hold(connection)
                self.hurry.clear()
                warn_at = time.monotonic() + FAILING_SECONDS
                if time.monotonic() - began > timers.REDIAL:
                    delay = 0
                    self._on_lost()
            # Behind a load balancer, the members' own addresses usually never work.
            is_hidden = not has_responded and self._may_be_hidden()
            delay = next_redial(delay, is_hidden or self._any_responds())
            if is_hidden:
                await asyncio.sleep(jitter(delay))
            else:
                await wait_at_most(self.hurry, jitter(delay))
            self.hurry.clear()

    async def _hold(self, connection: Connection | None) -> None:
        try:
            while connection:
                try:
                    await self._watch(connection)
                except FAILURES as error:
                    self._on_failure(_describe(error))
                connection = connection.successor
        finally:
            if connection and connection.successor:
                await connection.successor.close()


def _describe(error: Exception) -> str:
    if isinstance(error, grpc.aio.AioRpcError):
        return error.details() or error.code().name
    return str(error) or "no response"
