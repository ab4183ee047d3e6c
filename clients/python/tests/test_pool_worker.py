"""A pool worker whose leader is the test."""

import asyncio
import logging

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
        self._stream = await fake.at(1)
        await self.receive("open")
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
    worker, handler = PoolWorker(channel, "p", "w", strict=True, ttl=600, stop_timeout=0.01), Handler()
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
    running = asyncio.create_task(PoolWorker(channel, "p", "w", ttl=600, stop_timeout=0.01).run(Handler()))
    leader = await Leader().accept(fake)
    await leader.order("RUN", "stuck")
    await leader.expect("READY", "stuck")
    await leader.send(closed={"why": "WHY_FENCED"})
    with pytest.raises(StopTimeout) as raised:
        await running
    assert raised.value.keys == ("stuck",)


def test_without_a_stop_timeout_a_stuck_handler_is_logged_and_awaited(caplog):
    async def test():
        runs = RunTable(handler := Handler(), lambda: None, strict=False, stop_timeout=None)
        runs.stuck_after = 0
        runs.obey(RunOrder(action="ACTION_RUN", key="stuck"))
        await until(runs.next_report)
        stopping = asyncio.create_task(runs.stop_all())
        await until(runs.stuck_keys)
        assert not (await asyncio.wait([stopping], timeout=0.05))[0]
        handler.unstick.set()
        await stopping

    asyncio.run(asyncio.wait_for(test(), 60))
    assert any(level == logging.ERROR and "'stuck'" in text for _, level, text in caplog.record_tuples)


@with_channel()
async def test_orders_keep_the_stream_and_keepalives_need_no_response(fake, channel):
    running = asyncio.create_task(PoolWorker(channel, "p", "w", ttl=6).run(Handler()))
    leader = await Leader().accept(fake)
    for _ in range(4):
        await leader.receive("keep_alive")
        await leader.order("FORGET", "a")
    # Silence still breaks the stream.
    leader = await Leader().accept(fake)
    running.cancel()
    await leader.send(closed={"why": "WHY_CLOSED"})
    await asyncio.wait([running])


def test_a_strict_worker_starts_late_orders_only_after_a_timely_renewal():
    async def test():
        runs, now = RunTable(Handler(), lambda: None, strict=True, stop_timeout=None), asyncio.get_running_loop().time()
        for action, key in [("RUN", "a"), ("RUN", "b"), ("STOP", "b")]:
            runs.obey(RunOrder(action=f"ACTION_{action}", key=key))
        runs.extend(now)
        assert not runs.running
        assert list(iter(runs.next_report, None)) == [RunReport(state="STATE_STOPPED", key="b")]
        runs.extend(now + 600)
        assert [run.key for run in runs.running] == ["a"]
        await runs.stop_all()

    asyncio.run(test())
