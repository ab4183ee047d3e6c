"""Tracks the responses that are due on a session's stream."""

import asyncio
import logging
import time
from collections import deque
from collections.abc import Callable

from . import timers
from .topology import Route, Topology
from .waiting import sleep_patiently

log = logging.getLogger(__name__)


class Allowance:
    """How late a session's responses may be. Under overload it keeps the worker from adding probes and new streams."""

    def __init__(self, ttl: float) -> None:
        self._ttl, self._seconds = ttl, 0.0

    def allow_for(self, took: float) -> None:
        self._seconds = min(2 * took, self._ttl)

    def late_after(self, is_keepalive: bool) -> float:
        """An `open` gets no allowance, because the last stream's path may have failed."""
        return max(self._ttl / timers.KEEPALIVE_DIVISOR / 2, timers.PROBE_AFTER, self._seconds if is_keepalive else 0)

    @property
    def silence_limit(self) -> float:
        return max(self._ttl / timers.STREAM_SILENCE_DIVISOR, self._seconds)


class Renewals:
    """Create it just before `open` is sent."""

    def __init__(self, topology: Topology, route: Route, allowance: Allowance) -> None:
        self._topology = topology
        self._route, self._allowance, self._loop = route, allowance, asyncio.get_running_loop()
        # The loop's time of each `open` or `keep_alive` that awaits its response.
        self._sent_at: deque[float] = deque()
        self._late = asyncio.Event()
        self.on_sent(is_keepalive=False)

    def on_sent(self, is_keepalive: bool = True) -> None:
        if not self._sent_at:
            self._quiet_since = time.monotonic()
            self._overdue = self._loop.call_later(self._allowance.late_after(is_keepalive), self._on_overdue)
        self._sent_at.append(self._loop.time())

    def on_message(self) -> None:
        """A `kept_alive` can wait behind thousands of orders, so every message counts."""
        self._route.connection.on_message()
        self._quiet_since = time.monotonic()

    def on_renewed(self) -> float:
        """Returns when the request was sent."""
        self._overdue.cancel()
        self._allowance.allow_for(self._loop.time() - self._sent_at[0])
        if len(self._sent_at) > 1:
            self._overdue = self._loop.call_later(self._allowance.late_after(is_keepalive=True), self._on_overdue)
        return self._sent_at.popleft()

    def close(self) -> None:
        self._overdue.cancel()

    async def wait_until_lost(self, limit: Callable[[], float]) -> None:
        """Returns when the stream has been silent for `limit` seconds although the leader's connection has not."""
        while True:
            await self._late.wait()
            while self._sent_at:
                since = self._quiet_since
                await sleep_patiently(since + limit() - time.monotonic())
                if self._quiet_since > since:
                    continue
                if (route := self._topology.route) and route.connection.heard_at > since:
                    return
                log.warning("no leader renews the session: %s is silent", self._route.connection.address)
                self._quiet_since = time.monotonic()
                self._on_overdue()
            self._late.clear()

    def _on_overdue(self) -> None:
        # The stream may still be on a former route, which nothing checks.
        (self._topology.route or self._route).overdue.set()
        self._late.set()
