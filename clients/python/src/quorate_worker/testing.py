"""Runs one handler without a cluster, for a user's unit test."""

import asyncio

from quorate.v1.pool_pb2 import CopyOrder, RunOrder, RunReport

from .copies import CopyHandler, CopyTable, as_item_handler

# Identifies the copy's reports. No token is 0.
_COPY_ID = 0


class HandlerTest:
    """Runs a handler of `PoolWorker.run_prepared` as a worker does, while a unit test takes the leader's part.

    Create it in a coroutine. If the handler has failed, every wait but `failed` raises `RuntimeError`.
    """

    def __init__(self, key: str, payload: bytes, weight: int, handler: CopyHandler) -> None:
        self._key, self._is_promoted = key, False
        self._token, self._value = _COPY_ID, b""
        self._report = RunReport()
        self._reported = asyncio.Event()
        self._table = CopyTable(as_item_handler(handler), self._on_report, ttl=None, stop_timeout=None)
        prepare = CopyOrder(action=CopyOrder.ACTION_PREPARE, payload=payload)
        self._table.obey(RunOrder(key=key, token=_COPY_ID, weight=weight, payload=prepare.SerializeToString()))

    async def prepared(self) -> None:
        """Waits until the handler calls `ItemCopy.ownership`. After a promotion, use `ready`."""
        await self._reach(RunReport.STATE_READY)

    def promote(self, token: int) -> None:
        """Makes the handler the item's owner."""
        if token <= 0 or self._is_promoted:
            raise ValueError("a copy is promoted only once, with a token above 0")
        self._is_promoted, self._token = True, token
        # A worker would start an ended handler again, which would hide its failure from the test.
        if any(run.is_working for run in self._table.running):
            self._report = RunReport()
            promote = CopyOrder(action=CopyOrder.ACTION_PROMOTE, copy=_COPY_ID)
            order = RunOrder(key=self._key, token=token, payload=promote.SerializeToString(), value=self._value)
            self._table.obey(order)
        elif self._table.running:
            # The handler has just ended, and its last report is still to come.
            self._report = RunReport()

    async def ready(self) -> None:
        """Waits until the promoted handler calls `Item.ready`."""
        if not self._is_promoted:
            raise RuntimeError("the copy has not been promoted")
        await self._reach(RunReport.STATE_READY)

    def set_value(self, value: bytes) -> None:
        """Sets the item's value, before or after the promotion."""
        self._value = value
        self._table.obey(RunOrder(action=RunOrder.ACTION_SET_VALUE, key=self._key, token=self._token, value=value))

    async def next_report(self) -> bytes:
        """Waits for a call of `Item.report`, and returns the newest report that it has not returned yet."""
        if not self._is_promoted:
            raise RuntimeError("the copy has not been promoted")
        while not (batch := self._table.item_reports.next_batch()):
            await self._wait_for_change()
        return batch.reports[0].data

    async def failed(self) -> str:
        """Waits until the handler fails, and returns the reason."""
        await self._reach(RunReport.STATE_FAILED)
        return self._report.error

    async def stop(self) -> None:
        """Cancels the handler, and waits until it has ended."""
        await self._table.stop_all()
        await self._reach(RunReport.STATE_STOPPED)

    def _on_report(self) -> None:
        self._report = self._table.next_report() or self._report
        self._reported.set()

    async def _reach(self, wanted: RunReport.State.ValueType) -> None:
        while self._report.state != wanted:
            await self._wait_for_change()

    async def _wait_for_change(self) -> None:
        if self._report.state in (RunReport.STATE_FAILED, RunReport.STATE_STOPPED):
            raise RuntimeError(self._report.error or "the handler was stopped")
        self._reported.clear()
        await self._reported.wait()
