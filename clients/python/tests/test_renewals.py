"""What a worker logs about a stream that gets no response."""

import asyncio
import time
from types import SimpleNamespace

from quorate_worker.renewals import Allowance, Renewals


def watch(heard_at):
    connection = SimpleNamespace(address="leader:1", heard_at=heard_at)
    route = SimpleNamespace(connection=connection, overdue=asyncio.Event())
    return asyncio.create_task(Renewals(SimpleNamespace(route=route), route, Allowance(ttl=1)).wait_until_lost(lambda: 0.01))


def test_a_silent_leader_is_logged(caplog):
    async def scenario():
        watching = watch(heard_at=0)
        while not caplog.messages:
            await asyncio.sleep(0.01)
        assert watching.cancel()

    asyncio.run(asyncio.wait_for(scenario(), 60))
    assert caplog.messages[0] == "no leader renews the session: leader:1 is silent"


def test_a_silent_stream_of_a_live_leader_is_replaced_without_a_warning(caplog):
    async def scenario():
        await watch(heard_at=time.monotonic() + 3600)

    asyncio.run(asyncio.wait_for(scenario(), 60))
    assert not caplog.messages


def test_a_slow_renewal_gives_the_next_one_twice_its_time():
    allowance = Allowance(ttl=12)
    for took, limits in [(0.01, (1, 4)), (3, (6, 6)), (100, (12, 12)), (0.01, (1, 4))]:
        allowance.allow_for(took)
        assert (allowance.late_after(is_keepalive=True), allowance.silence_limit) == limits
        assert allowance.late_after(is_keepalive=False) == 1
