"""The routing table against a fake cluster."""

import asyncio
import contextlib

import grpc
import pytest
from fake_cluster import with_channel
from quorate.v1.pool_routes_pb2 import WatchRoutesRequest, WatchRoutesResponse

from quorate_worker import NoSuchItem, NotExecuted, OwnerChanged, Pool, Rejected


async def send(stream, key, token, **fields):
    owners = [{"name": "w", "items": [{"key": key, "token": token}]}]
    await stream.context.write(WatchRoutesResponse(owners=owners, **fields).SerializeToString())


@contextlib.asynccontextmanager
async def opened(fake, channel):
    """A table in which "a" has the token 1. The first replica is unavailable."""

    async def serve():
        (await fake.arrivals.get()).fail(grpc.StatusCode.UNAVAILABLE)
        await send(stream := await fake.arrivals.get(), "a", 1, position=b"first", snapshot=True)
        return stream

    await channel.channel_ready()
    serving = asyncio.create_task(serve())
    async with Pool(channel, "p").routes() as routes:
        yield routes, await serving


@with_channel()
async def test_routes_leave_a_silent_replica_and_discard_its_partial_snapshot(fake, channel):
    async with opened(fake, channel) as (routes, silent):
        await send(silent, "partial", 2, snapshot=True)
        stream = await fake.arrivals.get()
        assert stream.node != silent.node and WatchRoutesRequest.FromString(stream.request).position == b"first"
        await send(stream, "gone", 3, deleted=["b"])
        await send(stream, "b", 4, deleted=["gone"], position=b"second")
        assert (await routes.owner("b")).token == 4
        assert routes.get("a") and not routes.get("partial") and not routes.get("gone")
        await send(stream, "c", 5, snapshot=True, position=b"third")
        assert await routes.owner("c") and not routes.get("a")


@with_channel()
async def test_call_idempotent_retries_the_same_owner_and_cancels_a_hung_attempt(fake, channel):
    tokens = []

    async def attempt(owner):
        tokens.append(owner.token)
        if len(tokens) == 2:
            await asyncio.shield(send(stream, "a", 2, position=b"second"))
            await asyncio.Future()
        raise ConnectionError if len(tokens) == 1 else ValueError

    async with opened(fake, channel) as (routes, stream):
        with pytest.raises(ValueError):
            await routes.call_idempotent("a", attempt, retry_on=OSError)
        assert tokens == [1, 1, 2]
        assert await routes.call_idempotent("a", lambda owner: asyncio.sleep(0, owner.token), retry_on=()) == 2
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(routes.call_idempotent("a", attempt, retry_on=Exception), 0.2)
        waiting = asyncio.create_task(routes.owner("b"))
        await fake.at(1)
    with pytest.raises(grpc.aio.UsageError):
        await waiting


@with_channel()
async def test_call_repeats_only_an_attempt_that_was_not_executed(fake, channel):
    failures = [NotExecuted, ConnectionResetError]

    async def fail(_):
        raise failures.pop(0)

    async def hang(_):
        await asyncio.shield(send(stream, "a", 2, position=b"second"))
        await asyncio.Future()

    async with opened(fake, channel) as (routes, stream):
        with pytest.raises(ConnectionResetError):
            await routes.call("a", fail)
        with pytest.raises(OwnerChanged):
            await routes.call("a", hang)
        assert await routes.call("a", lambda owner: asyncio.sleep(0, owner.token)) == 2


@with_channel()
async def test_routes_fail_if_the_server_lacks_the_method(fake, channel):
    async def serve():
        while True:
            (await fake.arrivals.get()).fail(grpc.StatusCode.UNIMPLEMENTED)

    serving = asyncio.create_task(serve())
    with pytest.raises(Rejected, match="scripted"):
        await Pool(channel, "p").routes().__aenter__()
    serving.cancel()


@with_channel()
async def test_call_idempotent_cancels_a_hung_attempt_when_its_item_is_deleted(fake, channel):
    async def attempt(_):
        await asyncio.shield(send(stream, "b", 2, deleted=["a"], position=b"second"))
        await asyncio.Future()

    async with opened(fake, channel) as (routes, stream):
        call = asyncio.create_task(routes.call_idempotent("a", attempt, retry_on=OSError))
        await (await fake.at(1)).respond(b"")
        with pytest.raises(NoSuchItem):
            await call
