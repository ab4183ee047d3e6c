"""A pool worker whose leader is the test."""

import asyncio
import contextlib
import logging
import time

import pytest
from fake_cluster import with_channel
from quorate.v1.pool_pb2 import JoinPoolRequest, JoinPoolResponse, RunOrder, RunReport

from quorate_worker import PoolWorker, StopTimeout, WorkerState
from quorate_worker.runs import RunTable


async def until(condition):
    while not condition():
        await asyncio.sleep(0.01)


class Leader:
    async def accept(self, fake):
        return await self.open(await fake.at(1))

    async def open(self, stream):
        self._stream = stream
        self.resumes = (await self.receive("open")).session_id
        await self.send(opened={"session_id": 1, "epoch": 1})
        return self

    async def send(self, **kind):
        await self._stream.context.write(JoinPoolResponse(**kind).SerializeToString())

    async def order(self, action, key):
        await self.send(order=RunOrder(action=f"ACTION_{action}", key=key, token=1))

    async def receive(self, kind):
        request = JoinPoolRequest.FromString(await self._stream.context.read())
        assert request.WhichOneof("kind") == kind
        return getattr(request, kind)

    async def next_report(self):
        while True:
            request = JoinPoolRequest.FromString(await self._stream.context.read())
            if request.HasField("report"):
                return request.report

    async def expect(self, state, key):
        assert await self.receive("report") == RunReport(state=f"STATE_{state}", key=key, token=1)


class Handler:
    def __init__(self):
        self.unstick = asyncio.Event()

    async def __call__(self, item):
        item.ready()
        try:
            await asyncio.Future()
        finally:
            if item.key == "stuck":
                await self.unstick.wait()


@with_channel()
async def test_a_stuck_handler_is_shown_and_is_reported_only_when_it_ends(fake, channel):
    worker, handler = PoolWorker(channel, "p", "w", ttl=600, stop_timeout=0.01), Handler()
    assert worker.state == WorkerState()
    running = asyncio.create_task(worker.run(handler))
    leader = await Leader().accept(fake)
    await leader.order("RUN", "stuck")
    await leader.expect("READY", "stuck")
    await leader.order("STOP", "stuck")
    await until(lambda: worker.state.stuck)
    await leader.order("RUN", "good")
    await leader.expect("READY", "good")
    assert worker.state == WorkerState(connected=True, running=2, stuck=("stuck",))
    handler.unstick.set()
    await leader.expect("STOPPED", "stuck")
    assert worker.state == WorkerState(connected=True, running=1)

    # An outage must not make every worker fail its liveness probe.
    await fake.servers[1].stop(None)
    await until(lambda: not worker.state.connected)
    assert worker.state == WorkerState(running=1) and not running.done()
    fake.elect(2, 2)
    worker.drain(0)
    await (await fake.at(2)).respond(JoinPoolResponse(closed={"why": "WHY_CLOSED"}).SerializeToString())
    await asyncio.wait([running])


@with_channel()
async def test_a_fenced_worker_gives_up_on_a_stuck_handler(fake, channel):
    running = asyncio.create_task(PoolWorker(channel, "p", "w", ttl=600, stop_timeout=0.01, exit_if_stuck=False).run(Handler()))
    leader = await Leader().accept(fake)
    await leader.order("RUN", "stuck")
    await leader.expect("READY", "stuck")
    await leader.send(closed={"why": "WHY_FENCED"})
    with pytest.raises(StopTimeout) as raised:
        await running
    assert raised.value.keys == ("stuck",)


@with_channel()
async def test_a_stuck_handler_ends_the_worker_only_once_its_item_is_lost(fake, channel):
    for loss in ({"order": RunOrder(action="ACTION_FORGET", key="stuck", token=1)}, {"closed": {"why": "WHY_FENCED"}}):
        worker = PoolWorker(channel, "p", "w", ttl=600, exit_if_stuck=False)
        running = asyncio.create_task(worker.run(Handler()))
        leader = await Leader().accept(fake)
        await leader.order("RUN", "stuck")
        await leader.expect("READY", "stuck")
        worker._session.runs.stuck_after = 0.01
        worker._session.runs._expire()
        assert not (await asyncio.wait([running], timeout=0.1))[0] and worker.state.stuck
        await leader.send(**loss)
        with pytest.raises(StopTimeout):
            await running


@with_channel()
async def test_a_cancellation_that_a_child_task_drops_ends_the_worker_once_the_item_is_lost(fake, channel):
    is_over = asyncio.Event()

    async def child():
        while not is_over.is_set():
            with contextlib.suppress(asyncio.CancelledError):
                await is_over.wait()

    async def handle(item):
        item.ready()
        await asyncio.create_task(child())

    running = asyncio.create_task(PoolWorker(channel, "p", "w", ttl=600, stop_timeout=0.01, exit_if_stuck=False).run(handle))
    try:
        leader = await Leader().accept(fake)
        await leader.order("RUN", "a")
        await leader.expect("READY", "a")
        await leader.order("FORGET", "a")
        with pytest.raises(StopTimeout) as raised:
            await running
        assert raised.value.keys == ("a",)
    finally:
        is_over.set()


def test_without_a_stop_timeout_a_worker_that_leaves_logs_and_awaits_a_stuck_handler(caplog):
    async def test():
        runs = RunTable(handler := Handler(), lambda: None, ttl=None, stop_timeout=None)
        runs.stuck_after = 0.01
        runs.obey(RunOrder(action="ACTION_RUN", key="stuck"))
        await until(runs.next_report)
        stopping = asyncio.create_task(runs.stop_all())
        await until(runs.stuck_keys)
        assert not (await asyncio.wait([stopping], timeout=0.05))[0]
        handler.unstick.set()
        await stopping

    asyncio.run(asyncio.wait_for(test(), 60))
    assert any(level == logging.ERROR and "'stuck'" in text for _, level, text in caplog.record_tuples)


@contextlib.asynccontextmanager
async def running_worker(channel, ttl):
    worker = PoolWorker(channel, "p", "w", ttl=ttl)
    running = asyncio.create_task(worker.run(Handler()))
    yield worker
    assert not running.done()
    await channel.close()
    await asyncio.gather(running, return_exceptions=True)


@with_channel()
async def test_orders_keep_the_stream_and_keepalives_need_no_response(fake, channel):
    async with running_worker(channel, ttl=4):
        leader = await Leader().accept(fake)
        for _ in range(4):
            await leader.receive("keep_alive")
            await leader.order("FORGET", "a")
        assert fake.arrivals.empty()


@with_channel()
async def test_a_slow_leader_causes_no_dial_and_no_cancel(fake, channel):
    fake.is_leader_slow = True
    await until(lambda: len(channel._topology.connections()) == 3)
    watches = fake.watches
    async with running_worker(channel, ttl=1):
        leader = await Leader().accept(fake)
        # One probe goes to the leader, and one through each follower.
        while fake.held_probes < 3:
            await leader.receive("keep_alive")
        assert fake.watches == watches and fake.arrivals.empty()


@with_channel()
async def test_a_silent_stream_on_a_working_connection_is_replaced(fake, channel):
    async with running_worker(channel, ttl=6) as worker:
        old = await Leader().open(stream := await fake.at(1))
        await old.order("RUN", "a")
        assert (await old.next_report()).state == RunReport.STATE_READY
        await until(stream.result.cancelled)
        new = await Leader().accept(fake)
        assert new.resumes == 1 and (await new.next_report()).key == "a"
        assert worker.state.connected and fake.watches == 3


@with_channel()
async def test_reports_go_in_batches_once_orders_do(fake, channel):
    async with running_worker(channel, ttl=600):
        leader = await Leader().accept(fake)
        await leader.order("STOP", "a")
        await leader.expect("STOPPED", "a")
        await leader.send(orders={"orders": [RunOrder(action="ACTION_STOP", key="b", token=token) for token in range(600)]})
        for tokens in (range(512), range(512, 600)):
            assert [report.token for report in (await leader.receive("reports")).reports] == [*tokens]


@with_channel()
async def test_a_worker_outlasts_a_channel_that_closes_under_it(fake, channel):
    async with running_worker(channel, ttl=600) as worker:
        await Leader().accept(fake)
        await until(lambda: worker.state.connected)
        await channel._topology.route.channel.close()
        assert (await Leader().accept(fake)).resumes == 1


def test_a_worker_starts_late_orders_only_after_a_timely_renewal():
    async def test():
        runs, now = RunTable(Handler(), lambda: None, ttl=600, stop_timeout=None), asyncio.get_running_loop().time()
        for action, key in [("RUN", "a"), ("RUN", "b"), ("STOP", "b")]:
            runs.obey(RunOrder(action=f"ACTION_{action}", key=key))
        runs.extend(now)
        assert not runs.running
        assert list(iter(runs.next_report, None)) == [RunReport(state="STATE_STOPPED", key="b")]
        runs.extend(now + 600)
        assert [run.key for run in runs.running] == ["a"]
        await runs.stop_all()

    asyncio.run(test())


def test_the_deadline_cancels_an_item_while_the_loop_is_blocked_and_a_renewal_does_not_undo_that(monkeypatch):
    async def test():
        items, loop = asyncio.Queue(), asyncio.get_running_loop()
        runs = RunTable(items.put, lambda: None, ttl=600, stop_timeout=None)
        runs.extend(loop.time() + 300)
        runs.obey(RunOrder(action="ACTION_RUN", key="a"))
        item = await items.get()
        runs.extend(loop.time() + 400)
        assert not item.is_cancelled
        monotonic = time.monotonic
        monkeypatch.setattr(time, "monotonic", lambda: monotonic() + 400)
        assert item.is_cancelled
        runs.extend(loop.time() + 400)
        assert item.is_cancelled
        await until(lambda: not runs.running)
        assert runs.next_report().state == RunReport.STATE_STOPPED

    asyncio.run(test())


def test_after_a_missed_deadline_half_of_the_items_start_and_timely_renewals_double_them():
    async def test():
        runs, loop = RunTable(Handler(), lambda: None, ttl=600, stop_timeout=None), asyncio.get_running_loop()

        def start_all(token):
            runs.extend(loop.time() + 600)
            for key in range(100):
                runs.obey(RunOrder(action="ACTION_RUN", key=str(key), token=token))

        start_all(1)
        assert len(runs.running) == 100
        runs.extend(loop.time() + 0.01)
        await until(lambda: not runs.running)
        runs.on_timely_renewal()
        start_all(2)
        assert len(runs.running) == 50
        runs.on_timely_renewal()
        assert len(runs.running) == 100
        await runs.stop_all()

    asyncio.run(test())
