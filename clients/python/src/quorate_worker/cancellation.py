"""Cancels a handler so that it stops, and yet finishes its clean-up.

One `Task.cancel` is too few: the handler, or a library that it calls, can swallow a cancellation. Two are
too many: the second interrupts a `finally`, and a program that exits has usually sent the first. So the task is cancelled
only while no cancellation is in progress. One is in progress from its request until the handler has let go of the
`CancelledError`, which a `finally` or `except` block holds on to. That request may be the handler's own, as from
`asyncio.timeout`, which withdraws it afterwards. The task is cancelled as soon as that happens.

A cancellation that a child task swallows looks like that child's clean-up, so it is not repeated. The handler is then stuck.
"""

import asyncio
import gc
import math
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator
from typing import Any


def holds_cancelled_error(coroutine: object) -> bool:
    """Looks at a suspended coroutine and at those that it awaits. Only the collector sees the exception that one handles.

    It would not do to note the errors that the task throws in: libraries such as gRPC raise their own.
    """
    pending, seen = [coroutine], set()
    while pending:
        for held in gc.get_referents(pending.pop()):
            if issubclass(type(held), asyncio.CancelledError):
                return True
            if issubclass(type(held), Coroutine | Generator | AsyncGenerator) and id(held) not in seen:
                seen.add(id(held))
                pending.append(held)
    return False


class CancellableTask:
    def __init__(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self._work = work
        self._steps: Generator[Any] | None = None
        # The task's count of cancellation requests when it last ran.
        self._requests_seen = 0
        # That count when a cancellation was held back, or else 0.
        self._held_back_at = 0
        self._interval = math.inf
        self._timer: asyncio.TimerHandle | None = None
        self.task = asyncio.create_task(self._run())
        self.task.add_done_callback(lambda _: self._stop_timer())

    def cancel(self, repeat_after: float) -> None:
        """Cancels the task, and again at this interval while it goes on. A later call can only shorten the interval."""
        if repeat_after < self._interval:
            if not self._timer:
                self._cancel_unless_in_progress()
            self._interval = repeat_after
            self._start_timer()

    def _cancel_unless_in_progress(self) -> None:
        requests = self.task.cancelling()
        is_in_progress = requests > self._requests_seen or (requests > 0 and holds_cancelled_error(self._steps))
        self._held_back_at = requests if is_in_progress else 0
        if not is_in_progress:
            self.task.cancel()

    def _start_timer(self) -> None:
        self._stop_timer()
        self._timer = asyncio.get_running_loop().call_later(self._interval, self._repeat)

    def _stop_timer(self) -> None:
        if self._timer:
            self._timer.cancel()

    def _repeat(self) -> None:
        self._cancel_unless_in_progress()
        self._start_timer()

    async def _run(self) -> None:
        # An eager task would start the work within `create_task`, before its creator has stored it.
        await asyncio.sleep(0)
        await self

    def __await__(self) -> Generator[Any]:
        """Does what `await work()` does, and notes which cancellation requests the work has seen."""
        steps = self._steps = self._work().__await__()
        error: BaseException | None = None
        while True:
            try:
                awaited = steps.send(None) if error is None else steps.throw(error)
            except StopIteration:
                return
            error = None
            self._requests_seen = self.task.cancelling()
            if self._requests_seen < self._held_back_at:
                self._cancel_unless_in_progress()
            try:
                yield awaited
            except BaseException as thrown:  # noqa: BLE001 - The next step raises it in the handler.
                error = thrown
