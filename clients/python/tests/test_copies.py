"""Copies in the table of runs. Each test acts for the handlers."""

import asyncio

import pytest
from quorate.v1.pool_pb2 import CopyOrder, RunOrder, RunReport

from quorate_worker.copies import CopyTable, as_item_handler


class Worker:
    def __init__(self):
        self.started, self.may_end = asyncio.Queue(), asyncio.Event()
        self.runs = CopyTable(as_item_handler(self._handle), lambda: None, ttl=600, stop_timeout=None)

    def renew(self, seconds=600):
        self.runs.extend(asyncio.get_running_loop().time() + seconds)

    def order(self, action, token):
        payload = CopyOrder(action=f"ACTION_{action}", copy=1, payload=b"p").SerializeToString()
        self.runs.obey(RunOrder(key="a", token=token, payload=payload))

    def reports(self):
        return [(report.token, RunReport.State.Name(report.state)) for report in iter(self.runs.next_report, None)]

    async def _handle(self, copy):
        self.started.put_nowait(copy)
        try:
            await asyncio.Future()
        finally:
            await self.may_end.wait()


async def assert_waits(awaitable):
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(awaitable, 0.02)


def with_prepared_copy(test):
    async def run():
        worker = Worker()
        try:
            worker.order("PREPARE", 1)
            copy = await worker.started.get()
            assert not worker.reports()
            await assert_waits(copy.ownership())
            assert worker.reports() == [(1, "STATE_READY")]
            await test(worker, copy)
        finally:
            worker.may_end.set()
            await worker.runs.stop_all()
        assert worker.started.empty() and not worker.runs._running_by_key

    return lambda: asyncio.run(asyncio.wait_for(run(), 60))


@with_prepared_copy
async def test_a_promoted_copy_is_ready_only_when_its_handler_says_so(worker, copy):
    worker.renew()
    worker.order("PROMOTE", 2)
    worker.order("PROMOTE", 2)
    worker.runs.obey(RunOrder(action="ACTION_FORGET", key="a", token=1))
    item = await copy.ownership()
    assert worker.reports() == [(2, "STATE_LOADING")]
    worker.runs.report_all()
    assert (item.token, item.payload, worker.reports()) == (2, b"p", [(2, "STATE_STARTED")])
    item.ready()
    await asyncio.sleep(0)
    assert worker.reports() == [(2, "STATE_READY")]


@with_prepared_copy
async def test_the_deadline_spares_a_copy_but_withholds_its_token(worker, copy):
    worker.runs._expire()
    worker.order("PROMOTE", 2)
    await assert_waits(copy.ownership())
    assert not copy.is_cancelled
    worker.renew()
    assert (await copy.ownership()).token == 2
    assert not copy.is_cancelled
    worker.runs.deadline = 0
    assert copy.is_cancelled
    worker.runs._expire()
    with pytest.raises(asyncio.CancelledError):
        await copy.ownership()


@with_prepared_copy
async def test_a_cancelled_copy_is_replaced_only_after_it_has_ended(worker, copy):
    worker.renew()
    worker.runs.obey(RunOrder(action="ACTION_STOP", key="a", token=1))
    worker.order("PROMOTE", 2)
    worker.order("PROMOTE", 3)
    with pytest.raises(asyncio.CancelledError):
        await copy.ownership()
    await assert_waits(worker.started.get())
    worker.may_end.set()
    assert (await (await worker.started.get()).ownership()).token == 3
    assert sorted(worker.reports()) == [(1, "STATE_STOPPED"), (2, "STATE_STOPPED"), (3, "STATE_LOADING")]
