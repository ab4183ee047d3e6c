"""The request ids of puts. tests/workers tests `Pool` with real replicas."""

import asyncio

import pytest
from fake_cluster import with_channel
from grpc import StatusCode as Code
from quorate.v1.client_pb2 import RegisterRequest, RegisterResponse
from quorate.v1.pool_pb2 import PutPoolItemRequest

from quorate_worker import Pool, Rejected


async def register(fake, results_max=1024):
    arrival = await fake.at(1)
    await arrival.respond(RegisterResponse(answers_max=results_max).SerializeToString())
    return RegisterRequest.FromString(arrival.request).client_id


def id_of(arrival):
    request_id = PutPoolItemRequest.FromString(arrival.request).request
    return request_id.client_id, request_id.sequence, request_id.floor


@with_channel()
async def test_a_put_gets_a_new_id_only_if_it_was_not_executed(fake, channel):
    put = asyncio.create_task(Pool(channel, "p").put("a"))
    evicted = await register(fake)
    (await fake.at(1)).fail(Code.ABORTED, outcome="not-executed", reason="CLIENT_UNKNOWN")
    assert (client := await register(fake)) != evicted
    first = await fake.at(1)
    fake.elect(2, 2)
    resent = await fake.at(2)
    assert id_of(first) == id_of(resent) == (client, 2, 2)
    resent.fail(Code.ABORTED, outcome="not-executed", reason="CLIENT_UNKNOWN")
    with pytest.raises(Rejected):
        await put


@with_channel()
async def test_puts_do_not_outrun_the_cached_results(fake, channel):
    pool = Pool(channel, "p")
    slow = asyncio.create_task(pool.put("slow"))
    client = await register(fake, results_max=3)
    await fake.at(1)
    others = asyncio.gather(pool.put("a"), pool.put("b"))
    await (await fake.at(1)).respond(b"")
    slow.cancel()
    last = await fake.at(1)
    assert id_of(last) in [(client, 3, 2), (client, 3, 3)]
    await last.respond(b"")
    await others


@with_channel(options=[("grpc.max_receive_message_length", 1000)])
async def test_a_page_above_the_users_limit_is_not_requested_for_ever(fake, channel):
    listing = asyncio.create_task(Pool(channel, "p").list())
    await (await fake.at(1)).context.write(bytes(2000))
    with pytest.raises(Rejected, match="larger than max"):
        await listing
