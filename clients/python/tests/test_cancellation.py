"""A cancelled handler stops, and its clean-up is not interrupted."""

import asyncio
import contextlib

import pytest

from quorate_worker.cancellation import CancellableTask

REPEAT = 0.005


async def swallows():
    for _ in range(3):
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Future()
    await asyncio.Future()


async def keeps_a_timeout():
    try:
        async with asyncio.timeout(0):
            await asyncio.Future()
    except TimeoutError as error:
        _kept = error
    await asyncio.Future()


async def idles():
    await asyncio.Future()


async def raises_its_own():
    """As a call of gRPC does."""
    with contextlib.suppress(asyncio.CancelledError):
        await asyncio.Future()
    raise asyncio.CancelledError


async def in_a_generator(work):
    async def generate():
        yield await work

    async for _ in generate():
        pass


async def directly(work):
    await work


async def in_a_gather(work):
    await asyncio.gather(work)


async def in_a_group(work):
    async with asyncio.TaskGroup() as group:
        group.create_task(work)


def saves(work, place=directly, is_cancelled_before=False):
    """Whether a clean-up that takes many intervals has finished."""
    saved, started = [], asyncio.Event()

    async def handle():
        started.set()
        try:
            await work()
        finally:
            helper = asyncio.create_task(idles())
            helper.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await helper
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(asyncio.Future(), 3 * REPEAT)
            await asyncio.sleep(10 * REPEAT)
            saved.append(True)

    async def test():
        own = CancellableTask(lambda: place(handle()))
        await started.wait()
        await asyncio.sleep(REPEAT)
        if is_cancelled_before:
            own.task.cancel()
            await asyncio.sleep(0)
        own.cancel(60)
        own.cancel(REPEAT)
        await asyncio.wait([own.task], timeout=60)
        return own.task.cancelled() and saved == [True]

    # `asyncio.run` would wait for ever for a handler that drops its cancellations.
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        return loop.run_until_complete(test())


@pytest.mark.parametrize("work", [idles, swallows, keeps_a_timeout])
def test_a_handler_stops_although_it_drops_cancellations(work):
    assert saves(work)


@pytest.mark.parametrize("turns", range(6))
@pytest.mark.parametrize("has_clean_up", [False, True])
def test_a_handlers_own_timeout_does_not_hide_a_cancellation(turns, has_clean_up):
    rounds = []

    async def handle():
        while True:
            rounds.append("began")
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(0):
                    try:
                        await asyncio.Future()
                    finally:
                        if has_clean_up:
                            await asyncio.sleep(0)

    async def test():
        own = CancellableTask(handle)
        # Each number of turns meets the timeout in another phase.
        for _ in range(3 + turns):
            await asyncio.sleep(0)
        rounds.clear()
        own.cancel(3600)
        while not own.task.done() and len(rounds) < 10:
            await asyncio.sleep(0)
        assert own.task.cancelled() and len(rounds) <= 1

    asyncio.run(test())


@pytest.mark.parametrize("is_cancelled_before", [False, True])
@pytest.mark.parametrize("place", [directly, in_a_generator, in_a_gather, in_a_group])
@pytest.mark.parametrize("work", [idles, raises_its_own])
def test_a_clean_up_gets_no_second_cancellation(work, place, is_cancelled_before):
    assert saves(work, place, is_cancelled_before)
