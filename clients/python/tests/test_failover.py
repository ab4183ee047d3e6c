"""Who learns of a new leader ahead of the replicas' stagger, and what a client spares the replicas."""

import asyncio
import contextlib
import time
from types import SimpleNamespace

import pytest
from fake_cluster import with_channel
from test_pool_worker import Handler, Leader, until

from quorate_worker import PoolWorker, timers
from quorate_worker.dial import Dialer
from quorate_worker.failover import HEAD_START_SECONDS, Failover


@contextlib.asynccontextmanager
async def joined(fake, channel, **options):
    running = asyncio.create_task(PoolWorker(channel, "p", "w", **options).run(Handler()))
    try:
        yield await Leader().accept(fake)
    finally:
        running.cancel()


@with_channel()
async def test_a_waiting_call_is_ahead_of_the_stagger_and_the_hurry_then_ends(fake, channel):
    fake.staggers_forever = True
    call = channel.unary_unary("/quorate.v1.Pools/ListPools")(b"")
    await fake.at(1)
    fake.elect(2, 2)
    await (await fake.at(2)).respond(b"done")
    assert await call == b"done"

    await until(lambda: fake.hurried_watches == 3)
    channel._topology.hurry._waited_at -= 2 * timers.TIMEOUT
    channel._topology.hurry.update()
    await until(lambda: fake.hurried_watches == 0)


@with_channel()
async def test_an_urgent_worker_is_ahead_of_the_stagger(fake, channel):
    fake.staggers_forever = True
    async with joined(fake, channel, ttl=2):
        fake.elect(2, 2)
        await fake.at(2)


@with_channel()
async def test_another_worker_follows_the_old_leaders_redirect_without_hurry(fake, channel):
    fake.staggers_forever = True
    async with joined(fake, channel) as leader:
        fake.elect(2, 2)
        await leader.send(closed={"why": "WHY_LEADER_CHANGED", "leader": fake.leader})
        await fake.at(2)
        assert fake.hurried_watches == 0


@pytest.mark.parametrize(("waited", "is_hurried", "pauses"), [(0, False, True), (20, False, False), (20, True, True)])
def test_the_wait_for_the_stagger_counts_towards_the_pause(monkeypatch, waited, is_hurried, pauses):
    slept = []

    async def sleep(seconds):
        slept.append(seconds)

    failover, topology = Failover(ttl=120), SimpleNamespace(hurry=SimpleNamespace(is_on=is_hurried))
    failover.on_renewed(resume_within_ms=20_000)
    monkeypatch.setattr(asyncio, "sleep", sleep)
    monkeypatch.setattr(time, "monotonic", lambda: 100)
    failover.on_stream_end()
    monkeypatch.setattr(time, "monotonic", lambda: 100 + waited)
    asyncio.run(failover.pause(topology, SimpleNamespace(node_id=2)))
    assert slept[0] >= HEAD_START_SECONDS if pauses else slept[0] == 0


def test_a_dead_follower_is_dialled_once_and_then_left_alone(monkeypatch):
    connect, dialled = Dialer.connect, []

    async def counting(dialer, may_wait):
        dialled.append(dialer.address)
        return await connect(dialer, may_wait)

    @with_channel()
    async def run(fake, _):
        await until(lambda: fake.watches == 3)
        await asyncio.sleep(2 * timers.REDIAL)
        monkeypatch.setattr(Dialer, "connect", counting)
        killed = time.monotonic()
        await fake.servers[2].stop(None)
        await until(lambda: dialled.count(fake.addresses[2]) >= 2)
        assert time.monotonic() - killed >= timers.REDIAL_MAX / 2

    run()
