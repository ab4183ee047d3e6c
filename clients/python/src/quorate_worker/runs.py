"""Runs one task for each item of a pool. The rules are those of pool.proto."""

import asyncio
import logging
import math
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from quorate.v1.pool_pb2 import RunOrder, RunReport

from .errors import describe_failure

log = logging.getLogger(__name__)
# A handler that does not call `loading` has this long to fail before its item counts as ready.
READY_AFTER_SECONDS = 1


@dataclass(frozen=True)
class Item:
    """A pool's item that this worker owns. Its methods may be called from any thread."""

    key: str
    payload: bytes
    weight: int
    # Higher than that of every earlier owner of the key. Pass it to whatever the handler writes to.
    token: int
    _run: "Run | None" = field(default=None, repr=False, compare=False)

    def loading(self) -> None:
        """Reports progress. Call it within the first second, then after each step, and finally call `ready`."""
        run = self._run
        if run and (run.loading_at is None or time.monotonic() - run.loading_at >= 1):
            run.loading_at = time.monotonic()
            run.loop.call_soon_threadsafe(run.advance, RunReport.STATE_LOADING)

    def ready(self) -> None:
        """Reports that the item is in service. Without a call of `loading`, that happens after a second."""
        if self._run:
            self._run.loop.call_soon_threadsafe(self._run.advance, RunReport.STATE_READY)


ItemHandler = Callable[[Item], Awaitable[None]]


class Run:
    """The work on one item under one token."""

    def __init__(self, order: RunOrder, send: Callable[[RunReport], None]) -> None:
        self.loop = asyncio.get_running_loop()
        self.loading_at: float | None = None
        self.forgotten = False
        self._item = Item(order.key, order.payload, order.weight, order.token, self)
        self._send = send
        self._state, self._error = RunReport.STATE_STOPPED, ""
        self._task: asyncio.Task[None] | None = None
        self._cancelled = False

    def start(self, handler: ItemHandler) -> asyncio.Task[None]:
        self._state = RunReport.STATE_STARTED
        self._task = asyncio.create_task(self._execute(handler))
        # A callback, because a task that is cancelled before its first step runs none of its code.
        self._task.add_done_callback(self._ended)
        return self._task

    def cancel(self) -> None:
        # A second cancellation would interrupt the handler's cleanup.
        if self._task and not self._cancelled:
            self._cancelled = self._task.cancel()

    def advance(self, state: RunReport.State.ValueType) -> None:
        running = self._task and not self._task.done() and not self._cancelled
        if running and self._state == RunReport.STATE_STARTED:
            self._state = state
            self.report()

    def report(self) -> None:
        if not self.forgotten:
            self._send(RunReport(state=self._state, key=self._item.key, token=self._item.token, error=self._error))
        # Progress is reported once, so that a new stream does not hide a hung run.
        if self._state == RunReport.STATE_LOADING:
            self._state = RunReport.STATE_STARTED

    async def _execute(self, handler: ItemHandler) -> None:
        self.loop.call_later(READY_AFTER_SECONDS, self._ready_unless_loading)
        await handler(self._item)
        if not self._cancelled:
            self.advance(RunReport.STATE_READY)
            await asyncio.Future()

    def _ready_unless_loading(self) -> None:
        if self.loading_at is None:
            self.advance(RunReport.STATE_READY)

    def _ended(self, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if error:
            log.error("the item %r failed", self._item.key, exc_info=error)
        if self._cancelled:
            self._state = RunReport.STATE_STOPPED
        else:
            self._state, self._error = RunReport.STATE_FAILED, describe_failure(error or asyncio.CancelledError())
        self.report()


class RunTable:
    """The runs of one session. It outlives the session's streams."""

    def __init__(self, handler: ItemHandler, send: Callable[[RunReport], None]) -> None:
        self._handler, self._send = handler, send
        self._runs: dict[tuple[str, int], Run] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._stopping = False
        self._expiry: asyncio.TimerHandle | None = None

    def obey(self, order: RunOrder) -> None:
        """Follows rule 2."""
        run_id = order.key, order.token
        if run := self._runs.get(run_id):
            if order.action in (RunOrder.ACTION_STOP, RunOrder.ACTION_FORGET):
                run.cancel()
            if order.action == RunOrder.ACTION_FORGET:
                self._runs.pop(run_id).forgotten = True
        elif order.action in (RunOrder.ACTION_RUN, RunOrder.ACTION_STOP):
            run = self._runs[run_id] = Run(order, self._send)
            deadline = self._expiry.when() if self._expiry else math.inf
            if order.action == RunOrder.ACTION_RUN and not self._stopping and run.loop.time() < deadline:
                task = run.start(self._handler)
                self._tasks.add(task)
                task.add_done_callback(self._tasks.remove)
            else:
                run.report()

    def report_all(self) -> None:
        for run in self._runs.values():
            run.report()

    def extend(self, deadline: float) -> None:
        """Sets the deadline of rule 6."""
        if self._expiry:
            self._expiry.cancel()
        self._expiry = asyncio.get_running_loop().call_at(deadline, self._expire)

    async def stop_all(self) -> None:
        """Starts no more runs, and waits until every handler has ended."""
        self._stopping = True
        for run in self._runs.values():
            run.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)

    def _expire(self) -> None:
        if not self._stopping:
            for run in self._runs.values():
                run.cancel()
            log.warning("the session was not renewed in time; stopping all items")
