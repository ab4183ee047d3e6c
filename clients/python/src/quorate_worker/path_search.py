"""Finds a connection on which the leader responds: "Choosing a path" in docs/internals/client-protocol.md.

A slow leader is silent too, and a dial would add to its load. So the search dials only while no replica responds.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import Protocol

from quorate.v1.cluster_pb2 import Topology

from . import timers
from .dial import FAILURES, Connection, Dialer
from .hurry import Hurry
from .pace import Pace
from .waiting import first_of, sleep_patiently, until


@dataclass
class Found:
    link: Connection
    # A new connection to the address of `link`. The search closes it, unless it has become that one's successor.
    dialled: Connection | None
    took: float


class Replicas(Protocol):
    """What a search needs to know of the cluster."""

    # Whether any member has ever responded at an address of its own.
    had_direct_path: bool
    first_leader_at: float
    hurry: Hurry
    pace: Pace

    def connections(self) -> list[Connection]: ...

    def dialer(self, address: str) -> Dialer: ...

    def is_newer(self, report: Topology) -> bool: ...

    def learn_leader(self, report: Topology) -> None: ...

    def redial_others(self) -> None: ...

    def use_path(self, found: Found, current: Connection | None) -> bool: ...


class PathSearch:
    def __init__(self, replicas: Replicas, leader_id: int, current: Connection | None) -> None:
        self._replicas, self._leader_id, self._current = replicas, leader_id, current
        self._found: asyncio.Queue[Found] = asyncio.Queue()
        # The connections that have a probe in flight.
        self._probed: set[Connection] = set()
        self._group = asyncio.TaskGroup()
        self._tasks: set[asyncio.Task[None]] = set()

    async def run(self, patience: float) -> None:
        """Returns when the leader responds on the current connection, or another one is in use."""
        async with self._group:
            self._start(self._run_trials(patience))
            await first_of(self._start(self._confirm()), self._start(self._use_first_path()))
            for task in list(self._tasks):
                task.cancel()

    def _start(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = self._group.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _confirm(self) -> None:
        current = self._current or await asyncio.Future[Connection]()
        # A proxy can fail one call and pass the next.
        while not await current.reaches(self._leader_id):
            await asyncio.sleep(timers.PATIENCE)
        current.on_message()

    async def _use_first_path(self) -> None:
        while True:
            found = await self._found.get()
            if self._current:
                # A leader that has just woken up responds on all connections, in any order.
                # Near a deadline, most of the time is left for the resume.
                await sleep_patiently(self._replicas.pace.limit(4 * (timers.PROBE_AFTER + 2 * found.took)) / 4)
            if self._replicas.use_path(found, self._current):
                return

    async def _run_trials(self, patience: float) -> None:
        if not self._current and not self._replicas.had_direct_path:
            # The members' own addresses get one chance. Later, a client behind a load balancer waits for none.
            await asyncio.sleep(self._replicas.first_leader_at + timers.PATIENCE - time.monotonic())
            self._start_probes()

        def silence() -> float:
            # A client that only keeps sessions loses nothing by waiting, and a fleet's dials would add to an overload.
            return patience if self._replicas.hurry.is_on else timers.PATIENCE_MAX

        await self._wait_for_silence(silence)
        began, round_seconds, dials = time.monotonic(), silence() / 2, 0
        while True:
            is_followed = await self._wait_for_follower(self._paced(round_seconds))
            self._start_probes()
            if is_followed:
                # A load balancer may have a replica that forwards better.
                may_wait = self._replicas.had_direct_path or time.monotonic() - began < self._paced(timers.PATIENCE_MAX)
            else:
                # Without haste, the connection's own timeout ends a silence. A fleet's dials would prolong an overload.
                may_wait = not self._replicas.hurry.is_on and not self._replicas.pace.has_deadline()
            links = sorted(self._replicas.connections(), key=lambda link: link is not self._current)
            if links and not may_wait:
                self._replicas.redial_others()
                self._start(self._dial(links[dials % len(links)]))
                dials += 1
            if is_followed:
                await sleep_patiently(self._paced(round_seconds))
            round_seconds = min(2 * round_seconds, timers.REDIAL_MAX)

    async def _wait_for_silence(self, seconds: Callable[[], float]) -> None:
        """Messages prolong the wait only up to a limit, because a path can drop packets in one direction."""
        began, longest = time.monotonic(), self._paced(timers.PATIENCE_MAX)
        while True:
            heard_at = max(self._current.heard_at, began) if self._current else began
            left = min(heard_at + seconds(), began + longest) - time.monotonic()
            if left <= 0:
                return
            # A call may begin to wait meanwhile.
            await sleep_patiently(min(left, timers.PATIENCE))

    async def _wait_for_follower(self, seconds: float) -> bool:
        """Whether a replica says in time that it follows this leader. It can also name the next one."""
        followed = asyncio.Event()

        def use(report: Topology) -> None:
            self._replicas.learn_leader(report)
            if report.leader.node_id == self._leader_id:
                followed.set()

        asking = [self._start(link.read_hurried_reports(use)) for link in self._replicas.connections()]
        with contextlib.suppress(TimeoutError):
            async with until(followed.wait):
                await sleep_patiently(seconds)
        for task in asking:
            task.cancel()
        return followed.is_set()

    def _start_probes(self) -> None:
        for link in self._replicas.connections():
            if link is not self._current and link not in self._probed:
                self._probed.add(link)
                self._start(self._probe(link))

    async def _probe(self, link: Connection) -> None:
        began = time.monotonic()
        if await link.carries_large_packets(self._leader_id, self._current):
            self._found.put_nowait(Found(link, None, time.monotonic() - began))
        self._probed.discard(link)

    async def _dial(self, link: Connection) -> None:
        began, dialer, new = time.monotonic(), self._replicas.dialer(link.address), None
        dialer.direct = link.direct
        try:
            async with asyncio.timeout(timers.TIMEOUT):
                new = await dialer.connect(may_wait=lambda: True)
                # The old connection may lead to a frozen leader, and so hide its successor.
                is_newer = self._replicas.is_newer(new.first_report)
                works = is_newer or await new.carries_large_packets(self._leader_id, self._current)
            if works:
                self._found.put_nowait(Found(link, new, time.monotonic() - began))
                await asyncio.Future()
        except FAILURES:
            # The next round dials again.
            pass
        finally:
            if new and link.successor is not new:
                await new.close()

    def _paced(self, seconds: float) -> float:
        return max(self._replicas.pace.limit(seconds), timers.PROBE_AFTER)
