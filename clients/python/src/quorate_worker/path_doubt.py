"""Finds out whether the path or the leader is why a response is late. It opens no connection."""

import asyncio
import math
import time

from . import timers
from .dial import Connection
from .headers import to_node
from .pace import Pace
from .waiting import first_of, sleep_patiently


class Doubt:
    def __init__(self, leader_id: int, current: Connection | None, began: float) -> None:
        self.current = current
        self._to_leader, self._began = to_node(leader_id), began

    async def confirm(self, connection: Connection) -> None:
        """Returns when the leader responds. A proxy can fail one call and pass the next."""
        pause = timers.TRIAL_PAUSE
        while not await connection.responds(self._to_leader):
            await asyncio.sleep(pause)
            pause = min(2 * pause, timers.PROBE_PAUSE_MAX)
        connection.on_message()

    async def wait_for_silence(self, seconds: float) -> None:
        while True:
            heard_at = max(self.current.heard_at, self._began) if self.current else self._began
            left = min(heard_at, self._began + timers.ONE_WAY_LIMIT) + seconds - time.monotonic()
            if left <= 0:
                return
            await sleep_patiently(left)

    async def find_witness(self, others: list[Connection], backoff: float, pace: Pace) -> Connection | None:
        """Returns when a search is due, with the connection over which the leader has responded, if any."""
        began, permit = time.monotonic(), asyncio.Lock()
        witness: asyncio.Future[Connection] = asyncio.Future()
        forwarded: list[asyncio.Task[None]] = []

        async def forward(other: Connection) -> None:
            if await other.responds(self._to_leader) and not witness.done():
                witness.set_result(other)

        async def ask(other: Connection) -> None:
            if await other.responds():
                async with permit:
                    if not witness.done():
                        forwarded.append(asyncio.create_task(forward(other)))
                        await first_of(forwarded[-1], seconds=timers.WITNESS_INTERVAL)

        asking = [asyncio.create_task(ask(other)) for other in others]
        backing_off = asyncio.create_task(sleep_patiently(backoff))
        try:
            async with asyncio.timeout(timers.REPORT_TIMEOUT):
                while not witness.done():
                    pending = [task for task in (backing_off, *forwarded) if not task.done()]
                    if not pending:
                        return None
                    await first_of(witness, *pending)
        except TimeoutError:
            return None
        finally:
            for task in (backing_off, *asking, *forwarded):
                task.cancel()
        # A leader that has just woken up responds on all connections, in any order.
        await sleep_patiently(pace.limit(2 * (time.monotonic() - began)))
        return witness.result()


class SearchBackoff:
    """Outlasts a check, because a leader that has responded late will do so again."""

    def __init__(self) -> None:
        self._seconds, self._doubled_at = timers.BACKOFF_MIN, -math.inf

    @property
    def seconds(self) -> float:
        return timers.BACKOFF_MIN if time.monotonic() - self._doubled_at > timers.BACKOFF_RESET else self._seconds

    def double(self, seconds: float) -> None:
        self._seconds, self._doubled_at = min(2 * seconds, timers.BACKOFF_MAX), time.monotonic()
