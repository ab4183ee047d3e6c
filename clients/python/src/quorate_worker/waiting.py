"""Delays and timeouts."""

import asyncio
import contextlib
import random
import time
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any

from . import timers

_EXTENSIONS_MAX = 4


def jitter(seconds: float) -> float:
    return random.uniform(seconds / 2, seconds)


async def wait_at_most(event: asyncio.Event, seconds: float) -> bool:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()
    return event.is_set()


async def first_of(*futures: asyncio.Future[Any], seconds: float | None = None) -> None:
    await asyncio.wait(futures, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)


async def sleep_patiently(seconds: float) -> None:
    """For a timeout that blames a replica. If it fires late, this process lacked CPU, and a response may lie unread."""
    for _ in range(1 + _EXTENSIONS_MAX):
        due = time.monotonic() + max(seconds, 0)
        await asyncio.sleep(seconds)
        if time.monotonic() <= due + timers.TIMER_SLACK:
            return
        seconds = timers.PATIENCE


@contextlib.asynccontextmanager
async def until(wait: Callable[[], Coroutine[None, None, object]]) -> AsyncIterator[None]:
    """Interrupts the block with TimeoutError when `wait` returns."""

    async def interrupt() -> None:
        await wait()
        scope.reschedule(0)

    async with asyncio.timeout(None) as scope:
        waiting = asyncio.create_task(interrupt())
        try:
            yield
        finally:
            waiting.cancel()
