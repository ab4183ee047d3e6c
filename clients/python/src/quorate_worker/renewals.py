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


class Renewals:
    """Create it just before `open` is sent."""

    def __init__(self, route: Route, ttl: float) -> None:
        self._route, self._loop = route, asyncio.get_running_loop()
        # The loop's time of each `open` or `keep_alive` that awaits its response.
        self._sent_at: deque[float] = deque()
        self._late = asyncio.Event()
        self._late_after = max(ttl / timers.KEEPALIVE_DIVISOR / 2, timers.PROBE_AFTER)
        self.on_sent()

    def on_sent(self) -> None:
        if not self._sent_at:
            self._quiet_since = time.monotonic()
            self._overdue = self._loop.call_later(self._late_after, self._on_overdue)
        self._sent_at.append(self._loop.time())

    def on_message(self) -> None:
        """A `kept_alive` can wait behind thousands of orders, so every message counts."""
        self._route.connection.on_message()
        self._quiet_since = time.monotonic()

    def on_renewed(self) -> float:
        """Returns when the request was sent."""
        self._overdue.cancel()
        if len(self._sent_at) > 1:
            self._overdue = self._loop.call_later(self._late_after, self._on_overdue)
        return self._sent_at.popleft()

    def close(self) -> None:
        self._overdue.cancel()

    async def wait_until_lost(self, topology: Topology, limit: Callable[[], float]) -> None:
        """Returns when the stream has been silent for `limit` seconds although the leader's connection has not."""
        while True:
            await self._late.wait()
            while self._sent_at:
                since = self._quiet_since
                await sleep_patiently(since + limit() - time.monotonic())
                if self._quiet_since > since:
                    continue
                if topology.route and topology.route.connection.heard_at > since:
                    return
                log.warning("no leader renews the session: %s is silent", self._route.connection.address)
                self._quiet_since = time.monotonic()
                self._route.overdue.set()
            self._late.clear()

    def _on_overdue(self) -> None:
        self._route.overdue.set()
        self._late.set()
