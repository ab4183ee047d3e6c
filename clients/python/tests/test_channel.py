"""The wire contract, against a fake cluster that hands each call to the test."""

import asyncio
import re

import grpc
import pytest
from fake_cluster import with_channel
from grpc import StatusCode as Code
from quorate_login.login_pb2 import AuthenticateResponse

from quorate_worker import Login, attempts

OWN = "/jobs.Jobs/Submit"


async def failure(call):
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await call
    return raised.value.code(), raised.value.trailing_metadata().get("quorate-outcome")


@with_channel()
async def test_a_call_that_was_not_executed_is_resent(fake, channel):
    call = channel.unary_unary(OWN)(b"job", metadata=[("own", "header")])
    (await fake.at(1)).fail(Code.UNAVAILABLE, outcome="not-executed")
    (await fake.at(1)).fail(Code.RESOURCE_EXHAUSTED, outcome="not-executed")
    await fake.redirect(1, to=2, term=5)
    await fake.redirect(2, to=3, term=4)
    await fake.redirect(2, to=3, term=5)
    last = await fake.at(3)
    await last.respond(b"done")
    assert (last.request, last.headers["own"], await call, await call.code()) == (b"job", "header", b"done", Code.OK)


@with_channel(request_ids=True)
async def test_final_errors_are_not_resent(fake, channel):
    for code, trailers in {
        Code.UNAVAILABLE: {"outcome": "executed"},
        Code.RESOURCE_EXHAUSTED: {"outcome": "not-executed", "reason": "SESSION_LIMIT"},
        Code.FAILED_PRECONDITION: {"outcome": "not-executed"},
        Code.UNAUTHENTICATED: {"outcome": "not-executed"},
        Code.UNIMPLEMENTED: {},
    }.items():
        call = channel.unary_unary(OWN)(b"")
        (await fake.at(1)).fail(code, **trailers)
        assert await failure(call) == (code, trailers.get("outcome"))


@with_channel(request_ids=True)
async def test_an_error_of_the_handler_does_not_settle_an_earlier_attempt(fake, channel):
    call = channel.unary_unary(OWN)(b"")
    (await fake.at(1)).fail(Code.UNAVAILABLE, outcome="unknown")
    (await fake.at(1)).fail(Code.RESOURCE_EXHAUSTED, outcome="executed")
    assert await failure(call) == (Code.UNAVAILABLE, "unknown")


@with_channel(request_ids=True)
async def test_a_resend_of_a_committed_call_keeps_its_error(fake, channel):
    call = channel.unary_unary(OWN)(b"")
    (await fake.at(1)).fail(Code.UNAVAILABLE, outcome="unknown")
    (await fake.at(1)).fail(Code.ALREADY_EXISTS, outcome="executed", committed="1")
    assert await failure(call) == (Code.ALREADY_EXISTS, "executed")


@with_channel(request_ids=True)
async def test_a_new_leader_fails_a_call_without_a_request_id(fake, channel):
    call = channel.unary_unary("/etcdserverpb.KV/Put")(b"")
    frozen = await fake.at(1)
    fake.elect(2, 2)
    assert await failure(call) == (Code.UNAVAILABLE, "unknown")
    await asyncio.wait([frozen.result])


@with_channel(request_ids=True)
async def test_a_request_id_survives_a_freeze_and_a_crash(fake, channel):
    submit = channel.unary_unary(OWN)
    call = submit(b"")
    first = (await fake.at(1)).id
    assert re.fullmatch("[0-9a-f]{32}-1", first)
    fake.elect(2, 2)
    assert (await fake.at(2)).id == first
    await fake.servers[2].stop(None)
    fake.elect(3, 3)
    last = await fake.at(3)
    await last.respond(b"done")
    assert (last.id, await call) == (first, b"done")
    assert int(last.headers["quorate-resend"]) >= 2

    abandoned = submit(b"")
    assert (await fake.at(3)).id == first[:33] + "2"
    assert abandoned.cancel() and await abandoned.code() == Code.CANCELLED
    call = submit(b"")
    assert (await fake.at(3)).id[:32] != first[:32]
    call.cancel()


@with_channel(request_ids=True)
async def test_an_unknown_outcome_is_reported_after_a_rejection_or_the_time_limit(fake, channel):
    call = channel.unary_unary(OWN)(b"")
    (await fake.at(1)).fail(Code.UNAVAILABLE, outcome="unknown")
    (await fake.at(1)).fail(Code.PERMISSION_DENIED, outcome="not-executed")
    assert await failure(call) == (Code.UNAVAILABLE, "unknown")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(attempts, "RESEND_SECONDS", 0)
        call = channel.unary_unary(OWN)(b"")
        (await fake.at(1)).fail(Code.UNAVAILABLE, outcome="unknown")
        assert await failure(call) == (Code.UNAVAILABLE, "unknown")


@with_channel(login=Login("u", "p"))
async def test_an_expired_token_is_replaced(fake, channel):
    for token in ("first", "second"):
        call = channel.unary_unary(OWN)(b"")
        (await fake.at(1)).fail(Code.UNAUTHENTICATED, outcome="not-executed", reason="UNSPECIFIED")
        await (await fake.at(1)).respond(AuthenticateResponse(token=token).SerializeToString())
        resent = await fake.at(1)
        await resent.respond(b"done")
        assert (resent.headers["token"], await call) == (token, b"done")


@with_channel()
async def test_a_stream_follows_a_redirect_and_ends_with_its_leader(fake, channel):
    call = channel.unary_stream(OWN)(b"")
    await fake.redirect(1, to=2, term=2)
    await (await fake.at(2)).context.write(b"first")
    assert await call.read() == b"first"
    fake.elect(3, 3)
    assert await failure(call.read()) == (Code.UNAVAILABLE, "unknown")
    call = channel.unary_stream(OWN)(b"")
    await (await fake.at(3)).respond(b"only")
    assert [response async for response in call] == [b"only"]


@with_channel(login=Login("u", "p"))
async def test_a_stream_of_requests_logs_in_first_and_ends_with_its_leader(fake, channel):
    call = channel.stream_stream(OWN)()
    await (await fake.at(1)).respond(AuthenticateResponse(token="fresh").SerializeToString())
    await call.write(b"job")
    arrival = await fake.at(1)
    assert (arrival.request, arrival.headers["token"]) == (b"job", "fresh")
    fake.elect(2, 2)
    assert await call.code() == Code.UNAVAILABLE
    assert await failure(call.read()) == await failure(call.write(b"")) == (Code.UNAVAILABLE, "unknown")


@with_channel()
async def test_another_cluster_is_not_followed(fake, channel):
    await channel.channel_ready()
    fake.cluster_id = b"other"
    fake.elect(2, 9)
    await channel.wait_for_state_change(grpc.ChannelConnectivity.READY)
    call = channel.unary_unary(OWN)(b"", timeout=0.3)
    assert await failure(call) == (Code.DEADLINE_EXCEEDED, "not-executed")
    assert "belongs to another cluster" in await call.details()


@with_channel()
async def test_a_connection_closes_while_a_task_reads_a_stream(fake, channel):
    reading = asyncio.create_task(channel.unary_stream(OWN)(b"").read())
    arrival = await fake.at(1)
    await grpc.aio.insecure_channel(fake.addresses[2]).close()
    await arrival.respond(b"first")
    assert await reading == b"first"


def test_logins_are_checked():
    with pytest.raises(ValueError, match="password"):
        Login("u")


@with_channel()
async def test_a_channel_that_closes_under_a_call_does_not_cancel_the_caller(fake, channel):
    route = await channel._topology.wait_for_leader()
    # gRPC raises one exception for a call in flight, and another for a new one.
    for _ in range(2):
        with pytest.raises(grpc.aio.AioRpcError, match="outcome is unknown"):
            async with route.guard():
                call = route.channel.unary_unary("/jobs.Jobs/Submit")(b"")
                await route.channel.close()
                await call
    asyncio.current_task().cancel()
    with pytest.raises(asyncio.CancelledError):
        async with route.guard():
            await asyncio.Future()
