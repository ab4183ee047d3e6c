"""Learns of a new leader ahead of the replicas' stagger, over a second topology stream on each connection."""

import asyncio
import contextlib
import math
import time
from collections.abc import Callable, Iterator

from quorate.v1.cluster_pb2 import Topology

from . import timers
from .dial import Connection


class Hurry:
    """Lasts while something waits for the leader, and for REPORT_TIMEOUT more, because calls come in groups."""

    def __init__(self, connections: Callable[[], list[Connection]], learn_leader: Callable[[Topology], None]) -> None:
        self._connections, self._learn_leader = connections, learn_leader
        self.is_on = False
        self._waiters, self._waited_at = 0, -math.inf
        self._streams: dict[Connection, asyncio.Task[None]] = {}

    @contextlib.contextmanager
    def waiting(self) -> Iterator[None]:
        self._waiters += 1
        try:
            if not self.is_on:
                self.update()
            yield
        finally:
            self._waiters -= 1
            self._waited_at = time.monotonic()

    def update(self) -> None:
        """Runs for each report, so it needs no timer."""
        self.is_on = self._waiters > 0 or time.monotonic() - self._waited_at <= timers.TIMEOUT
        if not self.is_on:
            self.cancel()
            return
        for connection in self._connections():
            if connection not in self._streams:
                self._start(connection)

    def cancel(self) -> list[asyncio.Task[None]]:
        """Returns the tasks that are ending."""
        for stream in self._streams.values():
            stream.cancel()
        return list(self._streams.values())

    def _start(self, connection: Connection) -> None:
        stream = self._streams[connection] = asyncio.create_task(connection.read_hurried_reports(self._learn_leader))
        stream.add_done_callback(lambda _: self._streams.pop(connection))
