"""Runs one task for each item of a pool. The rules are those of pool.proto."""

import asyncio
import hashlib
import logging
import math
import time
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial

from quorate.v1.pool_pb2 import RunOrder, RunReport

from .cancellation import CancellableTask
from .errors import StopTimeout, describe_failure
from .item_reports import REPORT_BYTES_MAX, ReportQueue

log = logging.getLogger(__name__)
# A handler that does not call `loading` has this long to fail before its item counts as ready.
READY_AFTER_SECONDS = 1
# Without a stop timeout, a cancelled handler counts as stuck after this time.
STUCK_AFTER_SECONDS = 30
# So many handlers may run at once even after a missed deadline.
LIMIT_MIN = 16


@dataclass(frozen=True)
class Item:
    """A pool's item that this worker owns. Its methods may be called from any thread, except `next_value`."""

    key: str
    payload: bytes
    weight: int
    # Higher than that of every earlier owner of the key. Pass it to whatever the handler writes to.
    token: int
    _run: Run | None = field(default=None, repr=False, compare=False)

    @property
    def is_cancelled(self) -> bool:
        """Whether the handler must stop. Check it in the threads and tasks that the handler has started.

        It turns true at the worker's deadline even while the event loop is blocked.
        """
        return bool(self._run and self._run.must_stop)

    def loading(self) -> None:
        """Reports progress. Call it within the first second, then after each step, and finally call `ready`."""
        run = self._run
        if run and (run.loading_at is None or time.monotonic() - run.loading_at >= 1):
            run.loading_at = time.monotonic()
            run.loop.call_soon_threadsafe(run.advance, RunReport.STATE_LOADING)

    def ready(self) -> None:
        """Reports that the item is in service. Without a call of `loading`, that happens after a second.

        An item from `ItemCopy.ownership` always needs this call.
        """
        if self._run:
            self._run.loop.call_soon_threadsafe(self._run.advance, RunReport.STATE_READY)

    def report(self, data: bytes) -> None:
        """Tells the leader's program about the item, such as its position. Raises `ValueError` beyond 256 bytes.

        It does not wait, writes nothing to the log, and may be called at any rate: the worker sends only the newest
        report, and sends it again to a new leader. The last one is sent when the handler has ended.
        """
        # Anything but bytes must fail here, and not in the session's stream. `bytes` alone would accept a number.
        data = bytes(memoryview(data))
        if len(data) > REPORT_BYTES_MAX:
            size = f"{len(data)} bytes for the item {self.key!r}"
            raise ValueError(f"the report is too large: {size}, but the limit is {REPORT_BYTES_MAX}")
        if self._run:
            self._run._table.item_reports.put(self._run, data)

    @property
    def value(self) -> bytes:
        """What the leader's program has last set on the item, also before this worker got it. Empty if nothing."""
        return self._run.value if self._run else b""

    async def next_value(self, seen: bytes) -> bytes:
        """Waits until the value differs from `seen`, and returns it. It can skip values that were soon replaced.

        The wait is cancelled with the handler, also in a task that the handler has started.
        """
        while self.value == seen:
            await (self._run.wait_for_value() if self._run else asyncio.Future[None]())
        return self.value


ItemHandler = Callable[[Item], Awaitable[None]]


class Run:
    """The work on one item under one token."""

    def __init__(self, order: RunOrder, table: RunTable) -> None:
        self.loop = asyncio.get_running_loop()
        self.loading_at: float | None = None
        self.key, self.token = order.key, order.token
        self.is_copy = False
        # Whether the handler may write, so that the deadline applies to it.
        self._is_owner = True
        self.value = order.value
        self._value_set_or_ended = asyncio.Event()
        self._item = Item(order.key, order.payload, order.weight, order.token, self)
        self._table = table
        self._state, self._error = RunReport.STATE_STARTED, ""
        self._last_item_report: bytes | None = None
        self._work: CancellableTask | None = None
        self.is_cancelled = False
        self._stuck_timer: asyncio.TimerHandle | None = None

    @property
    def is_ready(self) -> bool:
        return self._state == RunReport.STATE_READY

    @property
    def is_working(self) -> bool:
        return bool(self._work and not self._work.task.done() and not self.is_cancelled)

    @property
    def must_stop(self) -> bool:
        # This reads the clock before the deadline, which `RunTable.extend` relies on.
        return (self._is_owner and time.monotonic() >= self._table.deadline) or self.is_cancelled

    def start(self, handler: ItemHandler) -> None:
        if not self.is_cancelled:
            self._table.running.add(self)
            self._table.item_reports.add(self)
            self._work = CancellableTask(partial(self._execute, handler))
            # A callback, because a task that is cancelled before its first step runs none of its code.
            self._work.task.add_done_callback(self._ended)

    def cancel(self, is_lost: bool = False) -> None:
        """`is_lost` says that the next owner does not wait for this run."""
        if not self._work:
            if not self.is_cancelled:
                self.is_cancelled, self._state = True, RunReport.STATE_STOPPED
                self._table.report(self)
        elif not self._work.task.done():
            if not self.is_cancelled:
                self.is_cancelled = True
                self._stuck_timer = self.loop.call_later(self._table.stuck_after, self._table.on_stuck, self)
            self._work.cancel(self._table.repeat_after(is_lost))
        self._value_set_or_ended.set()

    def set_value(self, value: bytes) -> None:
        self.value = value
        self._value_set_or_ended.set()

    async def wait_for_value(self) -> None:
        """Can return although the value is the same."""
        if not self.is_working:
            raise asyncio.CancelledError
        self._value_set_or_ended.clear()
        await self._value_set_or_ended.wait()

    def advance(self, state: RunReport.State.ValueType) -> None:
        if self.is_working and self._state != RunReport.STATE_READY:
            self._state = state
            self._table.report(self)

    def take_report(self) -> RunReport:
        report = RunReport(
            state=self._state, key=self.key, token=self.token, error=self._error, item_report=self._last_item_report
        )
        # Progress is reported once, so that a new stream does not hide a hung run.
        if self._state == RunReport.STATE_LOADING:
            self._state = RunReport.STATE_STARTED
        return report

    async def _execute(self, handler: ItemHandler) -> None:
        self.loop.call_later(READY_AFTER_SECONDS, self._ready_unless_loading)
        await handler(self._item)
        if not self.is_cancelled:
            self.advance(RunReport.STATE_READY)
            await asyncio.Future()

    def _ready_unless_loading(self) -> None:
        if self.loading_at is None:
            self.advance(RunReport.STATE_READY)

    def _ended(self, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if error:
            log.error("the item %r failed", self._item.key, exc_info=error)
        if self.must_stop:
            self._state = RunReport.STATE_STOPPED
        else:
            self._state, self._error = RunReport.STATE_FAILED, describe_failure(error or asyncio.CancelledError())
        if self._stuck_timer:
            self._stuck_timer.cancel()
        self._value_set_or_ended.set()
        self._last_item_report = self._table.item_reports.remove(self)
        self._table.on_ended(self)


class RunTable:
    """The runs of one session. It outlives the session's streams."""

    def __init__(
        self, handler: ItemHandler, on_report: Callable[[], None], ttl: float | None, stop_timeout: float | None
    ) -> None:
        """`ttl` is that of the session, or `None` if the runs have no deadline."""
        # The runs whose tasks have not ended, and those of them that were cancelled too long ago.
        self.running: set[Run] = set()
        self._stuck: set[Run] = set()
        self.stuck_after = stop_timeout or STUCK_AFTER_SECONDS
        self._waits_for_stuck = stop_timeout is None
        self._ended_or_stuck = asyncio.Event()
        # Done once a run is stuck whose item the cluster may have given to another worker.
        self.lost_run_is_stuck: asyncio.Future[None] = asyncio.Future()
        self._handler, self._on_report = handler, on_report
        self._runs: dict[tuple[str, int], Run] = {}
        # A queue with one entry for each run, so that a slow stream cannot make it grow without bound.
        self._unreported: OrderedDict[Run, None] = OrderedDict()
        self.item_reports = ReportQueue(on_report)
        self._stopping = False
        self._ttl = ttl or math.inf
        # By `time.monotonic`, because a loop may cache its own time. Threads read it.
        self.deadline = -math.inf if ttl else math.inf
        self._expiry: asyncio.TimerHandle | None = None
        # Starts runs with the next renewal. Giving them back would put more orders ahead of that renewal.
        self._deferred: deque[Callable[[], None]] = deque()
        # After a missed deadline, the most handlers that may run. Their load may have been the cause.
        self.limit = math.inf

    def obey(self, order: RunOrder) -> None:
        """Follows rules 2 and 14."""
        run_id = order.key, order.token
        if run := self._runs.get(run_id):
            if order.action == RunOrder.ACTION_SET_VALUE:
                run.set_value(order.value)
            if order.action in (RunOrder.ACTION_STOP, RunOrder.ACTION_FORGET):
                run.cancel(is_lost=order.action == RunOrder.ACTION_FORGET)
            if order.action == RunOrder.ACTION_FORGET:
                del self._runs[run_id]
                self.item_reports.remove(run)
                self._give_up_if_lost_and_stuck(run)
        elif order.action in (RunOrder.ACTION_RUN, RunOrder.ACTION_STOP):
            run = self._runs[run_id] = Run(order, self)
            if order.action == RunOrder.ACTION_STOP or self._stopping:
                run.cancel()
            else:
                self._when_renewed(partial(run.start, self._handler))

    def report(self, run: Run) -> None:
        self._unreported[run] = None
        self._on_report()

    def report_all(self, digest: int | None = None) -> RunReport | None:
        """Leaves out the ready runs if they have the leader's `digest`, and then returns one report for them all."""
        self.item_reports.make_all_due()
        is_confirmed = digest is not None and digest == self._digest()
        for run in self._runs.values():
            if not (is_confirmed and run.is_ready):
                self.report(run)
        return RunReport(state=RunReport.STATE_READY, token=digest or 0) if is_confirmed else None

    def _digest(self) -> int:
        digest = 0
        for (key, token), run in self._runs.items():
            if run.is_ready:
                digest ^= int.from_bytes(hashlib.sha256(token.to_bytes(8) + key.encode()).digest()[:8])
        return digest

    def next_report(self) -> RunReport | None:
        while self._unreported:
            run, _ = self._unreported.popitem(last=False)
            if self._runs.get((run.key, run.token)) is run:
                return run.take_report()
        return None

    def extend(self, deadline: float) -> None:
        """Sets the deadline of rule 6, which is given in the loop's time."""
        loop = asyncio.get_running_loop()
        left, now = deadline - loop.time(), time.monotonic()
        if left <= 0:
            return
        former, self.deadline = self.deadline, now + left
        if self._expiry:
            self._expiry.cancel()
            # A thread may have stopped at the former deadline, so its run must not go on.
            if time.monotonic() >= former:
                self._stop_owners()
        self._expiry = loop.call_later(left, self._expire)
        self._start_deferred()

    def on_timely_renewal(self) -> None:
        if self._deferred and not self._has_room():
            self.limit *= 2
            self._start_deferred()

    def repeat_after(self, is_lost: bool) -> float:
        """When a handler that has dropped its cancellation gets another: after half of the time that it has to stop."""
        return min(self.stuck_after / 2, self._ttl / 6 if is_lost else math.inf)

    def on_session_end(self) -> None:
        self._stopping, self._waits_for_stuck = True, False
        for run in self.running:
            run.cancel(is_lost=True)
        self._ended_or_stuck.set()

    def on_stuck(self, run: Run) -> None:
        log.error("the handler of the item %r still runs %g s after it was cancelled", run.key, self.stuck_after)
        self._stuck.add(run)
        self._give_up_if_lost_and_stuck(run)
        self._ended_or_stuck.set()

    def on_ended(self, run: Run) -> None:
        self._stuck.discard(run)
        self.running.remove(run)
        self._ended_or_stuck.set()
        self.report(run)
        self._start_deferred()

    def stuck_keys(self) -> tuple[str, ...]:
        # The copy is for callers in other threads.
        return tuple(sorted(run.key for run in self._stuck.copy()))

    async def stop_all(self) -> None:
        """Starts no more runs, and returns only if every handler has ended."""
        self._stopping = True
        for run in self._runs.values():
            run.cancel()
        while self.running:
            if self.running == self._stuck and not self._waits_for_stuck:
                raise StopTimeout(self.stuck_keys())
            self._ended_or_stuck.clear()
            await self._ended_or_stuck.wait()

    def _give_up_if_lost_and_stuck(self, run: Run) -> None:
        is_lost = not run.is_copy and self._runs.get((run.key, run.token)) is not run
        if is_lost and run in self._stuck and not self.lost_run_is_stuck.done():
            self._waits_for_stuck = False
            self._ended_or_stuck.set()
            self.lost_run_is_stuck.set_result(None)

    def _when_renewed(self, start: Callable[[], None]) -> None:
        self._deferred.append(start)
        self._start_deferred()

    def _start_deferred(self) -> None:
        while self._deferred and time.monotonic() < self.deadline and self._has_room() and not self._stopping:
            self._deferred.popleft()()

    def _has_room(self) -> bool:
        return len(self.running) < self.limit

    def _expire(self) -> None:
        self.deadline, self._expiry = -math.inf, None
        self._stop_owners()

    def _stop_owners(self) -> None:
        self.limit = max(len(self.running) // 2, LIMIT_MIN)
        for run in self._runs.values():
            if not run.is_copy:
                run.cancel(is_lost=True)
        if not self._stopping:
            log.warning("the session was not renewed in time; stopping all items")
