"""Keeps what handlers report until the leader wants it: rules 12 and 13 of pool.proto."""

import asyncio
import threading
from collections import OrderedDict
from collections.abc import Callable
from typing import Protocol

from quorate.v1.pool_pb2 import ItemReport, ItemReports

REPORT_BYTES_MAX = 256
REPORTS_PER_BATCH = 1024


class Reporter(Protocol):
    key: str
    token: int


class ReportQueue:
    """The newest report of each run. Only `put` may be called from other threads."""

    def __init__(self, on_due: Callable[[], None]) -> None:
        self._loop, self._on_due = asyncio.get_running_loop(), on_due
        self._lock = threading.Lock()
        # Has every run that may report, with `None` until it does.
        self._newest: dict[Reporter, bytes | None] = {}
        # A newer report keeps its run's place, so that a busy run cannot fall behind for ever.
        self._due: OrderedDict[Reporter, bytes] = OrderedDict()

    def add(self, run: Reporter) -> None:
        with self._lock:
            self._newest[run] = None

    def remove(self, run: Reporter) -> bytes | None:
        """Returns the run's newest report."""
        with self._lock:
            self._due.pop(run, None)
            return self._newest.pop(run, None)

    def put(self, run: Reporter, data: bytes) -> None:
        with self._lock:
            if run not in self._newest:
                return
            is_first = not self._due
            self._newest[run] = self._due[run] = data
        # Waking the loop costs a system call.
        if is_first:
            self._loop.call_soon_threadsafe(self._on_due)

    def make_all_due(self) -> None:
        with self._lock:
            self._due.update((run, data) for run, data in self._newest.items() if data is not None)

    def next_batch(self) -> ItemReports | None:
        with self._lock:
            due = [self._due.popitem(last=False) for _ in range(min(len(self._due), REPORTS_PER_BATCH))]
        if not due:
            return None
        return ItemReports(reports=[ItemReport(key=run.key, token=run.token, data=data) for run, data in due])
