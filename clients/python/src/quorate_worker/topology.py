"""Keeps a connection to every replica, so that a failover needs no handshake, and knows which one leads."""

import asyncio
import contextlib
import logging
import math
import random
import time
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial

import grpc
from quorate.v1 import cluster_pb2
from quorate.v1.error_pb2 import LeaderHint

from . import timers
from .config import Tls
from .dial import Connection, Dialer, Options
from .errors import if_closed_raise, leader_changed, rpc_error
from .hurry import Hurry
from .pace import Pace
from .password_tls import UNKNOWN_PASSWORD, PasswordTls
from .path_search import Found, PathSearch
from .redial import Redialer
from .seed_vote import SeedVote
from .waiting import sleep_patiently, until, wait_at_most

log = logging.getLogger(__name__)
NO_RESPONSE_YET = "no response yet"
WARNING_SECONDS = 5


def rank(leader: LeaderHint) -> tuple[int, int]:
    """Within one term, a leader can be succeeded by one with a higher node id."""
    return leader.term, leader.node_id


class Route:
    """A connection to the leader. It ends when the connection breaks, another replica leads, or its path fails."""

    def __init__(self, connection: Connection, node_id: int, is_detour: bool) -> None:
        self.connection, self.channel, self.node_id = connection, connection.channel, node_id
        # Whether another replica forwards the calls.
        self.is_detour = is_detour
        self.ended = asyncio.Event()
        self.on_end: set[Callable[[], object]] = set()
        # Those of `on_end` that interrupt sessions.
        self._sessions: set[Callable[[], object]] = set()
        # Set when a response takes so long that the path needs a check.
        self.overdue = asyncio.Event()

    def expect_response(self) -> asyncio.TimerHandle:
        """Reports an overdue response, unless the timer is cancelled in time."""
        return asyncio.get_running_loop().call_later(timers.PROBE_AFTER, self.overdue.set)

    def end(self) -> None:
        self.ended.set()
        for callback in list(self.on_end):
            callback()

    def move_sessions(self) -> None:
        """Sessions leave a former detour at once, because only the current route is checked."""
        for interrupt in list(self._sessions):
            self.on_end.discard(interrupt)
            interrupt()

    @contextlib.asynccontextmanager
    async def guard(self, is_session: bool = False) -> AsyncIterator[None]:
        """Interrupts the block with UNAVAILABLE when the route ends. A session reports its late responses itself."""
        scope = asyncio.timeout(None)
        overdue = None if is_session else self.expect_response()

        def interrupt() -> None:
            scope.reschedule(0)

        try:
            async with scope:
                self.on_end.add(interrupt)
                if is_session:
                    self._sessions.add(interrupt)
                if (task := asyncio.current_task()) and task.cancelling():
                    # Delivers a cancellation that is still pending, as after SIGINT.
                    await asyncio.sleep(0)
                # The channel can close before the interrupt arrives.
                with if_closed_raise(leader_changed):
                    yield
        except TimeoutError:
            if scope.expired():
                raise leader_changed() from None
            raise
        finally:
            if overdue:
                overdue.cancel()
            self.on_end.discard(interrupt)
            self._sessions.discard(interrupt)


@dataclass
class Replica:
    # Set from the first report until the connection ends.
    connection: Connection | None = None
    node_id: int = 0
    state: str = NO_RESPONSE_YET
    redialer: Redialer = field(init=False)


class Topology:
    def __init__(self, seeds: Sequence[str], tls: Tls | PasswordTls | None, options: Options) -> None:
        self.route: Route | None = None
        self.closed = False
        # Set and replaced when one of the above changes.
        self.changed = asyncio.Event()
        self.had_direct_path, self.first_leader_at = False, math.inf
        self._seeds, self._tls, self._options = seeds, tls, tuple(options)
        # The seeds are addresses for operators. The members' own addresses would deny this client's calls.
        self._stays_at_seeds = False
        self._replicas: dict[str, Replica] = {}
        self._vote = SeedVote(seeds)
        self._cluster_id = b""
        self._leader = LeaderHint()
        self._warned_at = 0.0
        # Where the path search has reached the leader. That lasts until the connection ends, or another replica leads.
        self._path: Replica | None = None
        # The tasks that choose the path to the leader. Those of former leaders are cancelled.
        self._choosers: set[asyncio.Task[None]] = set()
        self.hurry = Hurry(self.connections, self.learn_leader)
        self.pace = Pace()
        for seed in seeds:
            self._add(seed)

    async def close(self) -> None:
        if not self.closed:
            self.closed = True
            self._set_route(None)
            for replica in self._replicas.values():
                replica.redialer.task.cancel()
            for chooser in self._choosers:
                chooser.cancel()
        redialers = [replica.redialer.task for replica in self._replicas.values()]
        await asyncio.wait([*self._choosers, *redialers, *self.hurry.cancel()])

    async def wait_for_leader(self) -> Route:
        while not self.route:
            if self.closed:
                raise grpc.aio.UsageError("the channel is closed")
            if denial := self.denial():
                raise denial
            changed = await wait_at_most(self.changed, WARNING_SECONDS)
            if not changed and time.monotonic() >= self._warned_at + WARNING_SECONDS:
                self._warned_at = time.monotonic()
                log.warning("no leader is reachable (%s)", self.describe())
        return self.route

    @property
    def logs_in_by_handshake(self) -> bool:
        return isinstance(self._tls, PasswordTls)

    def denial(self) -> grpc.aio.AioRpcError | None:
        """The error of all calls while every seed has failed, and most do not know the password.

        A channel that has logged in before waits for its file to get the right password instead.
        """
        if not isinstance(self._tls, PasswordTls) or (self._tls.login.password_file and self._cluster_id):
            return None
        states = [self._replicas[seed].state for seed in set(self._seeds)]
        if self.connections() or NO_RESPONSE_YET in states or states.count(UNKNOWN_PASSWORD) <= len(states) // 2:
            return None
        hint = "If the replicas have certificates of their own, give the client their CA"
        return rpc_error(grpc.StatusCode.UNAUTHENTICATED, "not-executed", f"{self._tls.login._rejection()}. {hint}")

    def replica_after(self, node_id: int) -> tuple[int, grpc.aio.Channel] | None:
        """The responding replica that follows this node, or a random one for node 0."""
        channels = {each.node_id: each.connection.channel for each in self._replicas.values() if each.connection}
        if not channels:
            return None
        chosen = min(channels, key=lambda node: (node <= node_id, node)) if node_id else random.choice([*channels])
        return chosen, channels[chosen]

    def describe(self) -> str:
        return "; ".join(f"{address}: {replica.state}" for address, replica in self._replicas.items())

    def connections(self) -> list[Connection]:
        return [each.connection for each in self._replicas.values() if each.connection and not self.closed]

    def dialer(self, address: str) -> Dialer:
        return Dialer(address, self._tls, self._options)

    def is_newer(self, report: cluster_pb2.Topology) -> bool:
        """Whether the report is of this cluster, and names a later leader."""
        return report.cluster_id == self._cluster_id and rank(report.leader) > rank(self._leader)

    def learn_leader(self, report: cluster_pb2.Topology) -> None:
        """Takes a report that is not from a connection's own topology stream."""
        if self.is_newer(report):
            self.follow(report.leader)

    def follow(self, leader: LeaderHint) -> None:
        if leader.address and rank(leader) > rank(self._leader) and not self.closed:
            former, self._leader = self._leader, leader
            if not self._stays_at_seeds and not (replica := self._add(leader.address)).connection:
                replica.redialer.hurry.set()
            if (leader.node_id, leader.address) != (former.node_id, former.address):
                self._on_new_leader()
        self._reroute()

    def use_path(self, found: Found, current: Connection | None) -> bool:
        """Moves the calls and sessions to what a search has found. Returns false if that has ended meanwhile."""
        replica = self._replicas.get(found.link.address)
        if not replica or replica.connection is not found.link:
            return False
        self._path = replica
        if found.dialled:
            found.link.successor = found.dialled
            found.link.disconnect()
        else:
            self._reroute()
            if self.had_direct_path and replica.node_id != self._leader.node_id:
                log.warning("reaching the leader at %s through %s", self._leader.address, found.link.address)
        if current:
            current.disconnect()
        return True

    def redial_others(self, replica: Replica | None = None) -> None:
        """Dials the addresses without a connection, for when no replica is left to name the next leader."""
        for other in self._replicas.values():
            if other is not replica and not other.connection:
                other.redialer.hurry.set()

    def _direct_connection(self) -> Connection | None:
        """By node id, because a seed may be the only address at which this client can reach the leader."""
        found = [each.connection for each in self._replicas.values() if each.node_id == self._leader.node_id]
        if self.route and self.route.connection in found:
            return self.route.connection
        return next(filter(None, found), None)

    def _reroute(self) -> None:
        node_id, path = self._leader.node_id, self._path
        connection = path.connection if path else self._direct_connection()
        if self.route and (self.route.node_id != node_id or self.route.connection is not connection):
            self._set_route(None)
        if connection and not self.route and not self.closed:
            self._set_route(Route(connection, node_id, is_detour=bool(path and path.node_id != node_id)))

    def _set_route(self, route: Route | None) -> None:
        if self.route:
            self.route.end()
        self.route = route
        self.changed.set()
        self.changed = asyncio.Event()

    def _on_new_leader(self) -> None:
        self.first_leader_at, self._path = min(self.first_leader_at, time.monotonic()), None
        self._reroute()
        for former in self._choosers:
            if not former.cancelling():
                former.cancel()
        for work in (self._check_paths(), self._return_from_detours()):
            chooser = asyncio.create_task(work)
            self._choosers.add(chooser)
            chooser.add_done_callback(self._choosers.discard)

    async def _check_paths(self) -> None:
        """Looks for another path whenever the leader has no route, or a response is overdue."""
        patience, checked_at = timers.PATIENCE, time.monotonic()
        while True:
            route = self.route
            with contextlib.suppress(TimeoutError):
                async with until(self.changed.wait):
                    if route:
                        await asyncio.sleep(timers.PROBE_AFTER)
                        await route.overdue.wait()
                        route.overdue.clear()
                    began = time.monotonic()
                    if began - checked_at > timers.TIMEOUT:
                        patience = timers.PATIENCE
                    try:
                        await PathSearch(self, self._leader.node_id, route.connection if route else None).run(patience)
                    finally:
                        if route:
                            # A leader that was slow will be so again, and a large call needs time to pass a slow link.
                            checked_at = time.monotonic()
                            patience = min(max(2 * (checked_at - began), timers.PATIENCE), timers.PATIENCE_MAX)

    async def _return_from_detours(self) -> None:
        while True:
            while not (self.route and self.route.is_detour):
                await self.changed.wait()
            await asyncio.sleep(timers.REDIAL_MAX)
            detour, direct = self.route, self._direct_connection()
            if not (detour and detour.is_detour and direct):
                continue
            works = False
            with contextlib.suppress(TimeoutError):
                works = await asyncio.wait_for(direct.carries_large_packets(detour.node_id), timers.REDIAL_MAX)
            if not works:
                # A lost packet stalls a connection for long after its path has healed.
                direct.disconnect()
            elif self.route is detour:
                self._path = self.route = None
                self._set_route(None)
                self._reroute()
                detour.move_sessions()
                # Its calls get time to finish, unless another replica leads first.
                try:
                    await asyncio.sleep(timers.TIMEOUT)
                finally:
                    detour.end()

    def _add(self, address: str) -> Replica:
        if address not in self._replicas:
            replica = self._replicas[address] = Replica()
            replica.redialer = Redialer(
                self.dialer(address),
                watch=partial(self._watch, replica=replica),
                on_failure=partial(self._on_failure, address, replica),
                on_lost=partial(self._redial_if_alone, replica),
                any_responds=lambda: bool(self.connections()),
                may_be_hidden=lambda: not self.had_direct_path and address not in self._seeds,
            )
        return self._replicas[address]

    def _on_failure(self, address: str, replica: Replica, why: str) -> None:
        replica.state = why
        self._vote.record(address, b"")
        if self.denial():
            self._set_route(None)

    async def _watch(self, connection: Connection, replica: Replica) -> None:
        report = connection.first_report
        try:
            while not connection.reports.cancelled():
                await self._vote.admit(connection.address, report.cluster_id)
                self._apply(report, connection, replica)
                is_own_address = [member.client_address for member in report.members].count(connection.address) == 1
                may_rest = is_own_address and report.node_id != report.leader.node_id
                async with until(partial(sleep_patiently, timers.IDLE_MAX if may_rest else timers.TIMEOUT)):
                    report = await connection.next_report()
        finally:
            # The route must end before its channel closes, so that its calls fail as they do in a failover.
            replica.connection = None
            if self._path is replica and not connection.successor:
                self._path = None
            self._reroute()
            await connection.close()

    def _redial_if_alone(self, replica: Replica) -> None:
        if not self.connections():
            self.redial_others(replica)

    def _has_other_path(self, node_id: int, replica: Replica) -> bool:
        """A replica at another member's address is kept only as the sole path to it, as through a forwarded port."""
        others = (each for each in self._replicas.values() if each is not replica and each.node_id == node_id)
        return any(each.connection for each in others)

    def _apply(self, report: cluster_pb2.Topology, connection: Connection, replica: Replica) -> None:
        """Raises ValueError if the connection leads to the wrong replica."""
        if not report.cluster_id:
            raise ValueError("has not joined a cluster yet")
        owners = [member.node_id for member in report.members if member.client_address == connection.address]
        # Members that share an address advertise that of a load balancer.
        is_own_address = len(owners) == 1
        if is_own_address and report.node_id not in owners and self._has_other_path(report.node_id, replica):
            raise ValueError(f"node {report.node_id} responds in place of node {owners[0]}")
        self._cluster_id = report.cluster_id
        is_new = not replica.connection
        replica.connection, replica.node_id, replica.state = connection, report.node_id, "responds"
        members = [member.client_address for member in report.members]
        self.had_direct_path |= is_own_address
        self._stays_at_seeds |= connection.is_operator_port
        self.follow(report.leader)
        self.hurry.update()
        if is_new and not self.route and not self.had_direct_path:
            # The search for a path starts again, with this connection.
            self._set_route(None)
        # A replica that lags may still list members that were removed.
        current = rank(report.leader) == rank(self._leader)
        if (current or not self.route) and not self._stays_at_seeds:
            for address in members:
                self._add(address)
        if current and report.node_id == self._leader.node_id:
            for address in self._replicas.keys() - {*members, *self._seeds}:
                if self._replicas[address] is not replica:
                    self._replicas.pop(address).redialer.task.cancel()
