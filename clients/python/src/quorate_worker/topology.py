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
from .dial import FAILURES, Connection, Dialer, Options
from .errors import if_closed_raise, leader_changed
from .hurry import Hurry
from .pace import Pace
from .path import Paths
from .path_trial import Trials
from .redial import Redialer
from .seed_vote import SeedVote
from .waiting import wait_at_most

log = logging.getLogger(__name__)
WARNING_SECONDS = 5


def rank(leader: LeaderHint) -> tuple[int, int]:
    """Within one term, a leader can be succeeded by one with a higher node id."""
    return leader.term, leader.node_id


class Route:
    """A connection to the leader. It ends when the connection breaks, another replica leads, or its path fails."""

    # The topology sets this before it publishes the route.
    connection: Connection

    def __init__(self, channel: grpc.aio.Channel, node_id: int) -> None:
        self.channel, self.node_id = channel, node_id
        self.ended = asyncio.Event()
        self.on_end: set[Callable[[], object]] = set()
        # Set when a response takes so long that the path needs a check.
        self.overdue = asyncio.Event()
        # Another route has taken over, and nothing checks this one's path while its calls finish.
        self.is_draining = False

    def expect_response(self) -> asyncio.TimerHandle:
        """Reports an overdue response, unless the timer is cancelled in time."""
        return asyncio.get_running_loop().call_later(timers.PROBE_AFTER, self.overdue.set)

    def end(self) -> None:
        self.ended.set()
        for callback in list(self.on_end):
            callback()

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


@dataclass
class Replica:
    # Set from the first report until the connection ends.
    connection: Connection | None = None
    node_id: int = 0
    state: str = "no response yet"
    redialer: Redialer = field(init=False)
    # A former route, which ends with the connection.
    draining: Route | None = None

    def uses(self, channel: grpc.aio.Channel) -> bool:
        return self.connection is not None and self.connection.channel is channel

    def describe(self) -> str:
        return "no response" if self.connection and not self.connection.is_reporting else self.state

    def disconnect(self) -> None:
        """The reader of the reports then ends the route, and closes the connection."""
        if self.connection:
            self.connection.reports.cancel()


class Topology:
    def __init__(self, seeds: Sequence[str], tls: Tls | None, options: Options) -> None:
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
        # The leader as it is reached through another replica. While it responds, it has the route.
        self._detour = Replica()
        # The tasks that choose the path to the leader. Those of former leaders are cancelled.
        self._choosers: set[asyncio.Task[None]] = set()
        self.hurry = Hurry(self._open_connections, self.learn_leader)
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
            changed = await wait_at_most(self.changed, WARNING_SECONDS)
            if not changed and time.monotonic() >= self._warned_at + WARNING_SECONDS:
                self._warned_at = time.monotonic()
                log.warning("no leader is reachable (%s)", self.describe())
        return self.route

    def replica_after(self, node_id: int) -> tuple[int, grpc.aio.Channel] | None:
        """The responding replica that follows this node, or a random one for node 0."""
        channels = {
            each.node_id: each.connection.channel
            for each in self._replicas.values()
            if each.connection and each.connection.is_reporting
        }
        if not channels:
            return None
        chosen = min(channels, key=lambda node: (node <= node_id, node)) if node_id else random.choice([*channels])
        return chosen, channels[chosen]

    def describe(self) -> str:
        return "; ".join(f"{address}: {replica.describe()}" for address, replica in self._replicas.items())

    def connections(self) -> list[Connection]:
        return [each.connection for each in self._replicas.values() if each.connection and each.connection.is_reporting]

    def learn_leader(self, report: cluster_pb2.Topology) -> None:
        if report.cluster_id != self._cluster_id:
            raise ValueError("is not a member of this cluster")
        self.follow(report.leader)

    def follow(self, leader: LeaderHint) -> None:
        if leader.address and rank(leader) > rank(self._leader) and not self.closed:
            if (leader.node_id, leader.address) != (self._leader.node_id, self._leader.address):
                self._start_chooser(leader)
            self._leader = leader
            if not self._stays_at_seeds:
                replica = self._add(leader.address)
                if replica.connection not in self.connections():
                    replica.redialer.hurry.set()
        self._reroute()

    def _open_connections(self) -> list[Connection]:
        replicas = () if self.closed else (self._detour, *self._replicas.values())
        return [each.connection for each in replicas if each.connection]

    def _reroute(self) -> None:
        # By node id, because a seed may be the only address at which this client can reach the leader.
        node_id = self._leader.node_id
        found = [each.connection for each in self._replicas.values() if each.connection and each.node_id == node_id]
        if self._detour.connection and self._detour.node_id == node_id:
            found = [self._detour.connection]
        if self.route and (self.route.node_id != node_id or self.route.connection not in found):
            self._set_route(None)
        if found and not self.route and not self.closed:
            route = Route(found[0].channel, node_id)
            route.connection = found[0]
            self._set_route(route)

    def _set_route(self, route: Route | None) -> None:
        if self.route:
            self.route.end()
        self.route = route
        self.changed.set()
        self.changed = asyncio.Event()

    def _start_chooser(self, leader: LeaderHint) -> None:
        self.first_leader_at = min(self.first_leader_at, time.monotonic())
        for former in self._choosers:
            if not former.cancelling():
                former.cancel()
        chooser = asyncio.create_task(self._choose_path(Paths(Trials(leader, self._tls, self._options, self), self)))
        self._choosers.add(chooser)
        chooser.add_done_callback(self._choosers.discard)

    async def _choose_path(self, paths: Paths) -> None:
        async with asyncio.TaskGroup() as tasks:
            while True:
                route, changed = self.route, self.changed
                replacing = tasks.create_task(self._replace(paths, route, tasks))
                await changed.wait()
                replacing.cancel()

    async def _replace(self, paths: Paths, route: Route | None, tasks: asyncio.TaskGroup) -> None:
        """Runs until the route changes."""
        current, overdue = (route.connection, route.overdue) if route else (None, asyncio.Event())
        while True:
            found = await paths.replacement(current, overdue)
            if found.is_detour:
                tasks.create_task(self._keep_detour(paths, found))
            else:
                # The leader's own address has a connection already.
                await found.close()
            # The stalled channel may be shared.
            for replica in (self._detour, *self._replicas.values()):
                if current and replica.uses(current.channel):
                    replica.disconnect()
            await asyncio.sleep(timers.PROBE_AFTER)

    async def _keep_detour(self, paths: Paths, connection: Connection) -> None:
        if connection.shared and not any(each.uses(connection.channel) for each in self._replicas.values()):
            return
        if self.had_direct_path:
            log.warning("reaching the leader at %s through %s", self._leader.address, connection.address)
        detour = self._detour = Replica()
        returning = asyncio.create_task(self._return_to_direct_path(paths, detour))
        try:
            await self._watch(connection, detour)
        except FAILURES:
            log.info("the connection through %s has ended", connection.address)
        finally:
            returning.cancel()

    async def _return_to_direct_path(self, paths: Paths, detour: Replica) -> None:
        await paths.wait_for_direct_path()
        if self.route and self.route.connection is detour.connection:
            # The detour's route does not end yet, so that its calls can finish.
            self.route.is_draining = True
            detour.draining, self.route, self._detour = self.route, None, Replica()
            self._set_route(None)
            self._reroute()
            await asyncio.sleep(timers.DRAIN)
        detour.disconnect()

    def _add(self, address: str) -> Replica:
        if address not in self._replicas:
            replica = self._replicas[address] = Replica()
            replica.redialer = Redialer(
                Dialer(address, self._tls, self._options),
                watch=partial(self._watch, replica=replica),
                on_failure=partial(self._on_failure, address, replica),
                on_lost=partial(self._hurry_if_alone, replica),
                any_responds=lambda: bool(self.connections()),
                has_leader=lambda: self.route is not None,
                may_be_hidden=lambda: not self.had_direct_path and address not in self._seeds,
            )
        return self._replicas[address]

    def _on_failure(self, address: str, replica: Replica, why: str) -> None:
        replica.state = why
        self._vote.record(address, b"")

    async def _watch(self, connection: Connection, replica: Replica) -> None:
        def report_overdue() -> None:
            if self.route and self.route.connection is connection:
                self.route.overdue.set()

        report = connection.first_report
        try:
            while not connection.reports.cancelled():
                await self._vote.admit(connection.address, report.cluster_id)
                self._apply(report, connection, replica)
                overdue = asyncio.get_running_loop().call_later(timers.REPORT_INTERVAL, report_overdue)
                report = await connection.next_report()
                overdue.cancel()
        finally:
            # The route must end before its channel closes, so that its calls fail as they do in a failover.
            self._lose(replica)
            await connection.close()

    def _lose(self, replica: Replica) -> None:
        connection, replica.connection = replica.connection, None
        if connection and not connection.shared and self._detour.uses(connection.channel):
            self._detour.disconnect()
            self._detour.connection = None
        self._reroute()
        if replica.draining:
            replica.draining.end()

    def _hurry_if_alone(self, replica: Replica) -> None:
        """Dials the other addresses if no replica is left to name the next leader."""
        if not self.connections():
            for other in self._replicas.values():
                if other is not replica:
                    other.redialer.hurry.set()

    def _has_other_path(self, node_id: int, replica: Replica) -> bool:
        """A replica at another member's address is kept only as the sole path to it, as through a forwarded port."""
        others = (each for each in self._replicas.values() if each is not replica and each.node_id == node_id)
        return any(each.connection and each.connection.is_reporting for each in others)

    def _apply(self, report: cluster_pb2.Topology, connection: Connection, replica: Replica) -> None:
        """Raises ValueError if the connection leads to the wrong replica."""
        if not report.cluster_id:
            raise ValueError("has not joined a cluster yet")
        owners = [member.node_id for member in report.members if member.client_address == connection.address]
        # Members that share an address advertise that of a load balancer.
        is_own_address = not connection.is_detour and len(owners) == 1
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
