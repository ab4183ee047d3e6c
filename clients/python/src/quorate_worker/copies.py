"""Runs handlers that prepare an item before they own it: rules 8 and 9 of pool.proto."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace

from quorate.v1.pool_pb2 import CopyOrder, RunOrder, RunReport

from .runs import Item, ItemHandler, Run, RunTable


@dataclass(frozen=True)
class ItemCopy:
    """A pool's item that this worker prepares. Another worker may own it, so the handler must only read."""

    key: str
    payload: bytes
    weight: int
    _run: CopyRun | None = field(default=None, repr=False, compare=False)

    @property
    def is_cancelled(self) -> bool:
        """Like `Item.is_cancelled`."""
        return bool(self._run and self._run.must_stop)

    def loading(self) -> None:
        """Reports progress, from any thread. Call it after each step of a long load, which otherwise counts as hung."""
        if self._run:
            self._run._item.loading()

    async def ownership(self) -> Item:
        """Reports that the copy is prepared, and waits until this worker owns the item.

        The item then counts as loading: catch up with the previous owner's writes, and call `Item.ready`. Callers are
        routed to it only after that. To follow a source meanwhile, call this repeatedly under `asyncio.timeout`.
        """
        # A user's test may make an ItemCopy of its own.
        return await self._run.ownership() if self._run else Item(self.key, self.payload, self.weight, 0)


CopyHandler = Callable[[ItemCopy], Awaitable[None]]


class CopyRun(Run):
    """A run that begins as a copy. Until its promotion, `token` is the copy's id."""

    def __init__(self, order: RunOrder, table: RunTable, older: list[CopyRun]) -> None:
        super().__init__(order, table)
        self.is_copy, self._is_owner = True, False
        self._older = [run._work.task for run in older if run._work]
        self._owned_or_ended = asyncio.Event()
        self._has_token = False

    def promote(self, token: int) -> None:
        self.token, self.is_copy, self._state, self.loading_at = token, False, RunReport.STATE_STARTED, None

    def grant(self) -> None:
        self._is_owner = True
        self._owned_or_ended.set()

    def cancel(self, is_lost: bool = False) -> None:
        super().cancel(is_lost)
        self._owned_or_ended.set()

    async def ownership(self) -> Item:
        if self.is_copy:
            self.advance(RunReport.STATE_READY)
        await self._owned_or_ended.wait()
        if not self.is_working:
            raise asyncio.CancelledError
        if not self._has_token:
            # Rule 11: without this report, the leader would promote another standby.
            self.advance(RunReport.STATE_LOADING)
        self._has_token = True
        return replace(self._item, token=self.token)

    async def call(self, handler: CopyHandler) -> None:
        while self._older:
            await asyncio.wait([self._older.pop()])
        await handler(ItemCopy(self.key, self._item.payload, self._item.weight, self))
        if not self._has_token and not self.is_cancelled:
            raise RuntimeError("the handler returned before it owned the item")

    def _ready_unless_loading(self) -> None:
        """Only the handler knows when it has caught up."""

    def _ended(self, task: asyncio.Task[None]) -> None:
        super()._ended(task)
        self._owned_or_ended.set()


def as_item_handler(handler: CopyHandler) -> ItemHandler:
    """Returns the handler for a `CopyTable`."""

    async def call(item: Item) -> None:
        assert isinstance(item._run, CopyRun)
        await item._run.call(handler)

    return call


class CopyTable(RunTable):
    """The runs of a worker that prepares. A run without a copy begins as one, and is promoted at once."""

    def __init__(
        self, handler: ItemHandler, on_report: Callable[[], None], ttl: float | None, stop_timeout: float | None
    ) -> None:
        super().__init__(handler, on_report, ttl, stop_timeout)
        self._running_by_key: dict[str, list[CopyRun]] = {}

    def obey(self, order: RunOrder) -> None:
        is_new = (order.key, order.token) not in self._runs and not self._stopping
        if is_new and order.action == RunOrder.ACTION_RUN:
            self._promote(self._start_copy(order), order)
        elif is_new and order.action == RunOrder.ACTION_UNSPECIFIED:
            inner = CopyOrder.FromString(order.payload)
            order.payload = inner.payload
            if inner.action == CopyOrder.ACTION_PREPARE:
                self._start_copy(order)
            elif inner.action == CopyOrder.ACTION_PROMOTE:
                run = self._runs.get((order.key, inner.copy))
                if not (isinstance(run, CopyRun) and run.is_copy and run.is_working):
                    run = self._start_copy(order)
                self._promote(run, order)
        else:
            super().obey(order)

    def on_ended(self, run: Run) -> None:
        if others := [other for other in self._running_by_key.pop(run.key) if other is not run]:
            self._running_by_key[run.key] = others
        super().on_ended(run)

    def _has_room(self) -> bool:
        """A handler that gets its token runs already."""
        return True

    def _start_copy(self, order: RunOrder) -> CopyRun:
        running = self._running_by_key.setdefault(order.key, [])
        for older in running:
            older.cancel()
        run = self._runs[order.key, order.token] = CopyRun(order, self, running)
        running.append(run)
        run.start(self._handler)
        return run

    def _promote(self, run: CopyRun, order: RunOrder) -> None:
        self._runs[run.key, order.token] = self._runs.pop((run.key, run.token))
        run.promote(order.token)
        run.set_value(order.value)
        self._when_renewed(run.grant)
