"""Decides when a session resumes at a new leader: "After a leader change" in docs/internals/client-protocol.md."""

import asyncio
import random
import time

from . import timers
from .topology import Route, Topology

# A new leader serves other requests first: for this long, or for half of the window.
HEAD_START_SECONDS = 0.05


class Failover:
    def __init__(self, ttl: float) -> None:
        # Whether the session has no time to wait until the replicas have notified all their clients of a new leader.
        self.is_urgent = ttl / timers.KEEPALIVE_DIVISOR < timers.PATIENCE
        self._window_max = ttl / timers.KEEPALIVE_DIVISOR
        self._window = self._stream_ended_at = 0.0
        self._leader_id = 0

    def on_renewed(self, resume_within_ms: int) -> None:
        self._window = min(resume_within_ms / 1000, self._window_max)

    def on_stream_end(self) -> None:
        self._stream_ended_at = time.monotonic()

    async def pause(self, topology: Topology, route: Route) -> None:
        """Spreads the resumes at a new leader."""
        former_id, self._leader_id = self._leader_id, route.node_id
        if route.node_id == former_id or not self._window:
            return
        pause = random.uniform(min(self._window / 2, HEAD_START_SECONDS), self._window)
        if not topology.hurry.is_on:
            pause = max(pause - (time.monotonic() - self._stream_ended_at), 0)
        await asyncio.sleep(pause)
