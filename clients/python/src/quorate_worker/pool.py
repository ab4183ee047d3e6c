"""A worker of a pool."""

import asyncio
import logging
import math
import os
import threading
from collections.abc import Mapping
from dataclasses import dataclass

from quorate.v1.pool_pb2 import OpenPoolSession

from .channel import LeaderChannel
from .copies import CopyHandler, as_item_handler
from .errors import StopTimeout
from .pool_session import PoolSession
from .runs import ItemHandler
from .waiting import first_of

log = logging.getLogger(__name__)
# If the leader does not confirm a close within this time, the session is left to expire.
CLOSE_SECONDS = 3
# The time that a program has for its own exit after a `StopTimeout`.
EXIT_SECONDS = 5


@dataclass(frozen=True, kw_only=True)
class WorkerState:
    """What a health probe needs to know about a worker."""

    # The worker has a session and a stream to the leader. A restart does not help a worker that lacks them.
    connected: bool = False
    # The number of items that the worker runs or is stopping.
    running: int = 0
    # The keys of the handlers that still run although they were cancelled `stop_timeout` ago, or else 30 s.
    stuck: tuple[str, ...] = ()


class PoolWorker:
    """`name` is unique in the pool: a worker fences its predecessor of the same name.

    The worker cancels all handlers after two thirds of `ttl` seconds without a renewal, and the items of a lost worker move
    only after the whole TTL. With `allow_overlap` the handlers run on, as in an outage of the cluster, and the items move soon
    after a crash. An item can then run on two workers for any length of time, so check its token at each write.

    `capacity` is this worker's share of the weight, relative to other workers. `address` is listed with its items.
    `zone` is its failure domain, in at most 63 visible ASCII characters. Standbys avoid their owner's zone.
    `labels` describe it to the program that sets targets, for example `{"kind": "gpu"}`. A worker may have 32. A key and
    its value have at most 199 visible ASCII characters together, none of them `=`.

    A cancelled handler has `stop_timeout` seconds to end. After that, `run` raises `StopTimeout` if the worker has lost the
    item or is leaving. The item is never reported as stopped. `None` means 30 s for a lost item, and no limit for a
    worker that leaves. The process is ended 5 s after that error, with the status 1, because `asyncio.run` and an
    ordinary exit would wait for the handler. With `exit_if_stuck=False`, the program must end it itself.
    """

    def __init__(
        self,
        channel: LeaderChannel,
        pool: str,
        name: str,
        *,
        allow_overlap: bool = False,
        ttl: float = 10,
        capacity: int = 1,
        address: str = "",
        stop_timeout: float | None = None,
        exit_if_stuck: bool = True,
        zone: str = "",
        labels: Mapping[str, str] | None = None,
    ) -> None:
        if not 1 <= ttl <= 86_400:
            raise ValueError(f"the TTL must be between 1 and 86400 seconds, not {ttl}")
        if stop_timeout is not None and not stop_timeout > 0:
            raise ValueError(f"the stop timeout must be positive or None, not {stop_timeout}")
        self._allow_overlap, self._exit_if_stuck = allow_overlap, exit_if_stuck
        self._channel, self._stop_timeout = channel, stop_timeout
        self._description = tuple(
            ("quorate-label-bin", f"{key}={value}".encode()) for key, value in (labels or {}).items()
        )
        if zone:
            self._description += (("quorate-zone-bin", zone.encode()),)
        self._session: PoolSession | None = None
        self._opening = OpenPoolSession(
            pool=pool, name=name, ttl_ms=round(ttl * 1000), capacity=capacity, address=address
        )
        self._drain_within: asyncio.Future[float] = asyncio.Future()

    @property
    def state(self) -> WorkerState:
        """May be read from any thread."""
        if not (session := self._session):
            return WorkerState()
        runs = session.runs
        return WorkerState(connected=session.is_connected, running=len(runs.running), stuck=runs.stuck_keys())

    async def run(self, handler: ItemHandler) -> None:
        """Runs the handler in a task for each item, and cancels the task when the item is taken away.

        The item is released only when its task has ended. After an exception, the leader assigns the item again. A
        handler that returns keeps its item. Clean up in a `finally` or `except` block: a handler that goes on after it
        has caught its cancellation is cancelled again. A task that it starts is not.

        The worker survives failovers, and opens a new session if it is fenced. It leaves the pool after `drain`, or at
        once if this call is cancelled. It raises `Rejected` if no retry can help.
        """
        await self._run(handler, prepares=False)

    async def run_prepared(self, handler: CopyHandler) -> None:
        """Like `run`, for a handler that prepares its item, awaits `ownership`, catches up, calls `ready` and serves.

        The worker then loads an item before a planned move, and can hold standbys. It runs one handler for a key at a
        time. A handler that returns before it has become the owner has failed.
        """
        await self._run(as_item_handler(handler), prepares=True)

    async def _run(self, handler: ItemHandler, prepares: bool) -> None:
        limit = math.inf
        while not self._drain_within.done():
            self._session = PoolSession(
                self._opening, handler, self._stop_timeout, self._description, prepares, self._allow_overlap
            )
            self._session.runs.limit = limit
            await self._run_session(self._session)
            limit = self._session.runs.limit
            await asyncio.wait([self._drain_within], timeout=1)

    def drain(self, within: float = 30) -> None:
        """Hands the items over gradually, for at most `within` seconds, and then makes `run` return."""
        if not self._drain_within.done():
            self._drain_within.set_result(within)

    async def _run_session(self, session: PoolSession) -> None:
        # In a task of its own, because the session must be renewed while the handlers stop.
        attached = asyncio.create_task(session.keep(self._channel))
        attached.add_done_callback(lambda _: session.runs.on_session_end())
        stuck = session.runs.lost_run_is_stuck
        try:
            try:
                await first_of(attached, stuck, self._drain_within)
            finally:
                session.drain()
            if session.is_open and not attached.done() and not stuck.done():
                await first_of(attached, stuck, session.drained, seconds=self._drain_within.result())
            if attached.done():
                attached.result()
                log.warning("the session expired, or another worker has this name; stopping all items")
        finally:
            try:
                await session.runs.stop_all()
                if session.is_open:
                    session.close()
                    await first_of(attached, seconds=CLOSE_SECONDS)
            except StopTimeout as error:
                # Even if the handler's task ends meanwhile, a thread that it has awaited can go on.
                if self._exit_if_stuck:
                    timer = threading.Timer(EXIT_SECONDS, os._exit, [1])
                    timer.daemon = True
                    timer.start()
                    log.critical("ending the process in %d s: %s", EXIT_SECONDS, error)
                raise
            finally:
                attached.cancel()
                await asyncio.gather(attached, return_exceptions=True)
