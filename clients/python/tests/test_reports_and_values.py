"""Reports and values, with the test as the leader."""

import asyncio
import contextlib

import pytest
from fake_cluster import with_channel
from quorate.v1.pool_pb2 import CopyOrder, JoinPoolResponse, RunOrder
from test_pool_worker import Leader

from quorate_worker import HandlerTest, Item, PoolWorker
from quorate_worker.copies import CopyTable, as_item_handler
from quorate_worker.runs import RunTable


def in_loop(test):
    return lambda: asyncio.run(asyncio.wait_for(test(), 60))


def order(action, key, token=1, **fields):
    return RunOrder(action=f"ACTION_{action}", key=key, token=token, **fields)


def contents(batch):
    return [(report.key, report.data) for report in batch.reports] if batch else []


class Handler:
    """Hands its items to the test. Its clean-up waits for `may_end`."""

    def __init__(self):
        self.items, self.may_end = asyncio.Queue(), asyncio.Event()

    async def __call__(self, item):
        self.items.put_nowait(item)
        try:
            await asyncio.Future()
        finally:
            await self.may_end.wait()


@contextlib.asynccontextmanager
async def table_with(*keys, **fields):
    handler = Handler()
    table = RunTable(handler, lambda: None, ttl=None, stop_timeout=None)
    for key in keys:
        table.obey(order("RUN", key, **fields))
    try:
        yield table, [await handler.items.get() for _ in keys]
    finally:
        handler.may_end.set()
        await table.stop_all()


@with_channel()
async def test_each_permit_brings_one_batch_and_a_new_stream_gets_the_reports_again(fake, channel):
    handler = Handler()
    handler.may_end.set()
    running = asyncio.create_task(PoolWorker(channel, "p", "w", ttl=600).run(handler))
    leader = await Leader().open(stream := await fake.at(1))
    assert stream.headers["quorate-reports-and-values"] == "1"
    await leader.order("RUN", "a")
    item = await handler.items.get()
    item.report(b"old")
    item.ready()
    await leader.expect("READY", "a")
    item.report(b"new")
    await leader.send(item_reports_wanted={})
    (report,) = (await leader.receive("item_reports")).reports
    assert (report.key, report.token, report.data) == ("a", 1, b"new")

    # A permit waits for a report, which may come from another thread and be empty.
    await leader.send(item_reports_wanted={})
    await leader.order("STOP", "unknown")
    await leader.expect("STOPPED", "unknown")
    await asyncio.to_thread(item.report, b"")
    assert contents(await leader.receive("item_reports")) == [("a", b"")]
    item.report(b"last")
    await leader.order("FORGET", "unknown")
    await leader.order("STOP", "other")
    await leader.expect("STOPPED", "other")
    await leader.send(item_reports_wanted={})
    assert contents(await leader.receive("item_reports")) == [("a", b"last")]

    # A permit ends with its stream.
    await leader.send(item_reports_wanted={})
    await stream.respond(b"")
    leader = await Leader().open(stream := await fake.at(1))
    await leader.expect("READY", "a")
    await leader.expect("STOPPED", "other")
    await leader.send(item_reports_wanted={})
    assert contents(await leader.receive("item_reports")) == [("a", b"last")]
    running.cancel()
    await leader.send(closed={"why": "WHY_CLOSED"})
    await asyncio.wait([running])


@with_channel()
async def test_the_last_report_goes_with_a_stop_or_a_failure_and_precedes_a_close(fake, channel):
    async def handler(item):
        try:
            if item.key == "failing":
                raise RuntimeError
            item.ready()
            await asyncio.Future()
        finally:
            item.report(item.key.encode())

    running = asyncio.create_task(PoolWorker(channel, "p", "w", ttl=600).run(handler))
    leader = await Leader().open(stream := await fake.at(1))
    for key in "", "a", "b", "c":
        await leader.order("RUN", key)
        await leader.expect("READY", key)
    for action, key in ("STOP", ""), ("RUN", "failing"):
        await leader.order(action, key)
        report = await leader.receive("report")
        assert report.HasField("item_report") and report.item_report == key.encode()
    running.cancel()
    await leader.receive("drain")
    assert {(await leader.receive("report")).item_report for _ in range(3)} == {b"a", b"b", b"c"}
    await leader.receive("close")
    await stream.respond(JoinPoolResponse(closed={"why": "WHY_CLOSED"}).SerializeToString())
    await asyncio.wait([running])


@in_loop
async def test_a_batch_has_the_reports_that_have_been_due_the_longest():
    async with table_with(*map(str, range(1025))) as (table, items):
        for item in [*items, items[0]]:
            item.report(b"")
        assert contents(table.item_reports.next_batch()) == [(item.key, b"") for item in items[:1024]]
        items[0].report(b"")
        assert contents(table.item_reports.next_batch()) == [("1024", b""), ("0", b"")]
        assert table.item_reports.next_batch() is None


@in_loop
async def test_a_run_reports_until_it_has_ended_or_is_forgotten():
    async with table_with("stopping", "forgotten") as (table, items):
        items[1].report(b"before")
        table.obey(order("STOP", "stopping"))
        table.obey(order("FORGET", "forgotten"))
        for item in items:
            item.report(b"after")
        assert contents(table.item_reports.next_batch()) == [("stopping", b"after")]
    items[0].report(b"ended")
    table.report_all()
    assert table.item_reports.next_batch() is None


@in_loop
async def test_a_report_is_copied_and_a_bad_one_leaves_the_last():
    async with table_with("a") as (table, (item,)):
        item.report(data := bytearray(256))
        data[0] = 1
        for refusing in item, Item("a", b"", 1, 1):
            with pytest.raises(ValueError, match="257 bytes for the item 'a', but the limit is 256"):
                refusing.report(bytes(257))
        for other in "text", 3:
            with pytest.raises(TypeError):
                item.report(other)
        assert contents(table.item_reports.next_batch()) == [("a", bytes(256))]


@in_loop
async def test_only_a_new_value_of_the_same_run_ends_a_wait():
    async with table_with("a", value=b"first") as (table, (item,)):
        assert item.value == await item.next_value(b"") == b"first"
        waits = [asyncio.create_task(item.next_value(b"first")) for _ in range(2)]
        for ignored in order("RUN", "a", value=b"x"), order("SET_VALUE", "a", 2), order("SET_VALUE", "a", value=b"first"):
            table.obey(ignored)
            assert not (await asyncio.wait(waits, timeout=0.01))[0]
        table.obey(order("SET_VALUE", "a"))
        assert await asyncio.gather(*waits) == [b"", b""]
        assert len(table.running) == 1 and not item.is_cancelled


@in_loop
async def test_a_wait_for_a_value_is_cancelled_with_its_handler():
    async with table_with("a") as (table, (item,)):
        waiting = asyncio.create_task(item.next_value(b""))
        await asyncio.sleep(0)
        table.obey(order("STOP", "a"))
        await asyncio.wait([waiting])
        assert waiting.cancelled()


@in_loop
async def test_a_copy_gets_its_value_with_the_promotion_and_reports_under_its_token():
    owned = asyncio.Queue()

    async def handler(copy):
        owned.put_nowait(await copy.ownership())

    table = CopyTable(as_item_handler(handler), lambda: None, ttl=None, stop_timeout=None)
    prepare = CopyOrder(action=CopyOrder.ACTION_PREPARE).SerializeToString()
    promote = CopyOrder(action=CopyOrder.ACTION_PROMOTE, copy=1).SerializeToString()
    table.obey(order("SET_VALUE", "unknown"))
    table.obey(order("UNSPECIFIED", "a", 1, payload=prepare))
    table.obey(order("UNSPECIFIED", "a", 2, payload=promote, value=b"first"))
    table.obey(order("UNSPECIFIED", "a", 2, payload=promote, value=b"repeated"))
    item = await owned.get()
    assert item.value == b"first" and len(table.running) == 1
    item.report(b"")
    assert table.item_reports.next_batch().reports[0].token == 2
    await table.stop_all()


@in_loop
async def test_a_handler_test_sets_values_and_reads_reports():
    async def handler(copy):
        item = await copy.ownership()
        value = item.value
        while True:
            item.report(value)
            value = await item.next_value(value)

    test = HandlerTest("k", b"", 1, handler)
    test.set_value(b"early")
    with pytest.raises(RuntimeError, match="not been promoted"):
        await test.next_report()
    test.promote(7)
    assert await test.next_report() == b"early"
    test.set_value(b"late")
    assert await test.next_report() == b"late"
    test.set_value(bytes(257))
    with pytest.raises(RuntimeError, match="too large"):
        await test.next_report()
