"""Keeps a connection to every replica, so that a failover needs no handshake, and knows which one leads."""

import asyncio
import contextlib
import logging
import math
import random
import time
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass, field

import grpc
from quorate.v1 import cluster_pb2
from quorate.v1.error_pb2 import LeaderHint

from .config import Tls
from .dial import Connection, Dialer, Options, next_report
from .errors import leader_changed
from .path import OVERDUE_SECONDS, Paths
from .path_trial import Trials

log = logging.getLogger(__name__)
# A replica repeats its topology at least every five seconds.
REPORT_SECONDS, SILENCE_SECONDS = 5, 12
# A worker must be back before the leader promotes the standbys of its items.
REDIAL_SECONDS_MIN, REDIAL_SECONDS_MAX = 0.02, 1.0
WARNING_SECONDS = 5
# An address that has failed for this long is logged, once. A restart takes less.
FAILING_SECONDS = 10
# After a return to the direct path, the calls in the tunnel have this long to finish.
DRAIN_SECONDS = 10


async def wait_at_most(event: asyncio.Event, seconds: float) -> bool:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()
    return event.is_set()


def rank(leader: LeaderHint) -> tuple[int, int]:
    """Within one term, a leader can be succeeded by one with a higher node id."""
    return leader.term, leader.node_id


class Route:
    """A connection to the leader. It ends when the connection breaks, another replica leads, or its path fails."""

    def __init__(self, channel: grpc.aio.Channel, node_id: int) -> None:
        self.channel, self.node_id = channel, node_id
        self.ended = asyncio.Event()
        self.on_end: set[Callable[[], object]] = set()
        # Set when a response takes so long that the path needs a check.
        self.overdue = asyncio.Event()

    def expect_response(self) -> asyncio.TimerHandle:
        """Reports an overdue response, unless the timer is cancelled in time."""
        return asyncio.get_running_loop().call_later(OVERDUE_SECONDS, self.overdue.set)

    def end(self) -> None:
        self.ended.set()
        for callback in list(self.on_end):
            callback()

    @contextlib.asynccontextmanager
    async def guard(self) -> AsyncIterator[None]:
        """Interrupts the block with UNAVAILABLE when the route ends."""
        scope, overdue = asyncio.timeout(None), self.expect_response()

        def interrupt() -> None:
            scope.reschedule(0)

        try:
            async with scope:
                self.on_end.add(interrupt)
                yield
        except TimeoutError:
            if scope.expired():
                raise leader_changed() from None
            raise
        finally:
            overdue.cancel()
            self.on_end.discard(interrupt)


@dataclass
class Replica:
    # Set while the replica responds.
    channel: grpc.aio.Channel | None = None
    node_id: int = 0
    state: str = "no response yet"
    redial: asyncio.Event = field(default_factory=asyncio.Event)
    watcher: asyncio.Task[None] = field(init=False)
    # Set with `channel`, as is the timeout of the next report.
    connection: Connection | None = None
    silence: asyncio.Timeout | None = None
    # A former route, which ends with the connection.
    draining: Route | None = None

    def disconnect(self) -> None:
        if self.connection and self.silence and not self.silence.expired():
            self.silence.reschedule(0)
        # A report can arrive before that timeout fires.
        self.connection = None


class Topology:
    def __init__(self, seeds: Sequence[str], tls: Tls | None, options: Options) -> None:
        self.route: Route | None = None
        self.closed = False
        # Set and replaced when one of the above changes.
        self.changed = asyncio.Event()
        self.had_direct_path, self.first_leader_at = False, math.inf
        self._seeds, self._tls, self._options = seeds, tls, tuple(options)
        self._replicas: dict[str, Replica] = {}
        self._cluster_id = b""
        self._leader = LeaderHint()
        self._warned_at = 0.0
        # The leader as it is reached through another replica. While it responds, it has the route.
        self._tunnel = Replica()
        # The tasks that choose the path to the leader. Those of former leaders are cancelled.
        self._choosers: set[asyncio.Task[None]] = set()
        for seed in seeds:
            self._add(seed)

    async def close(self) -> None:
        if not self.closed:
            self.closed = True
            self._set_route(None)
            for replica in self._replicas.values():
                replica.watcher.cancel()
            for chooser in self._choosers:
                chooser.cancel()
        await asyncio.wait([*self._choosers, *(replica.watcher for replica in self._replicas.values())])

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
        channels = {each.node_id: each.channel for each in self._replicas.values() if each.channel}
        if not channels:
            return None
        chosen = min(channels, key=lambda node: (node <= node_id, node)) if node_id else random.choice([*channels])
        return chosen, channels[chosen]

    def describe(self) -> str:
        return "; ".join(f"{address}: {replica.state}" for address, replica in self._replicas.items())

    def connections(self) -> list[Connection]:
        return [each.connection for each in self._replicas.values() if each.channel and each.connection]

    def learn_leader(self, report: cluster_pb2.Topology) -> None:
        if report.cluster_id != self._cluster_id:
            raise ValueError("is not a member of this cluster")
        self.follow(report.leader)

    def follow(self, leader: LeaderHint) -> None:
        if leader.address and rank(leader) > rank(self._leader) and not self.closed:
            if (leader.node_id, leader.address) != (self._leader.node_id, self._leader.address):
                self._start_chooser(leader)
            self._leader = leader
            self._add(leader.address).redial.set()
        self._reroute()

    def _reroute(self) -> None:
        # By node id, because a seed may be the only address at which this client can reach the leader.
        node_id = self._leader.node_id
        channels = [each.channel for each in self._replicas.values() if each.channel and each.node_id == node_id]
        if self._tunnel.channel and self._tunnel.node_id == node_id:
            channels = [self._tunnel.channel]
        if self.route and (self.route.node_id != node_id or self.route.channel not in channels):
            self._set_route(None)
        if channels and not self.route and not self.closed:
            self._set_route(Route(channels[0], node_id))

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

    def _all_replicas(self) -> list[Replica]:
        return [self._tunnel, *self._replicas.values()]

    async def _choose_path(self, paths: Paths) -> None:
        async with asyncio.TaskGroup() as tasks:
            while True:
                route, changed = self.route, self.changed
                replicas = [each for each in self._all_replicas() if each.node_id == self._leader.node_id]
                used = next((each for each in replicas if route and each.channel is route.channel), Replica())
                replacing = tasks.create_task(self._replace(paths, used, route, tasks))
                await changed.wait()
                replacing.cancel()

    async def _replace(self, paths: Paths, used: Replica, route: Route | None, tasks: asyncio.TaskGroup) -> None:
        """Runs until the route changes."""
        while True:
            found = await paths.replacement(used.connection, route.overdue if route else asyncio.Event())
            if found.relayed:
                tasks.create_task(self._keep_tunnel(paths, found))
            else:
                # The leader's own address has a connection already.
                await found.close()
            # The stalled channel may be shared.
            for replica in self._all_replicas():
                if used.channel and replica.channel is used.channel:
                    replica.disconnect()
            await asyncio.sleep(OVERDUE_SECONDS)

    async def _keep_tunnel(self, paths: Paths, connection: Connection) -> None:
        if connection.shared and all(each.channel is not connection.channel for each in self.connections()):
            return
        if self.had_direct_path:
            log.warning("reaching the leader at %s through %s", self._leader.address, connection.address)
        tunnel = self._tunnel = Replica()
        returning = asyncio.create_task(self._return_to_direct_path(paths, tunnel))
        try:
            await self._watch(connection, tunnel)
        except (grpc.aio.AioRpcError, OSError, ValueError):
            log.info("the connection through %s has ended", connection.address)
        finally:
            returning.cancel()

    async def _return_to_direct_path(self, paths: Paths, tunnel: Replica) -> None:
        await paths.wait_for_direct_path()
        if self.route and self.route.channel is tunnel.channel:
            # The tunnel's route does not end yet, so that its calls can finish.
            tunnel.draining, self.route, self._tunnel = self.route, None, Replica()
            self._set_route(None)
            self._reroute()
            await asyncio.sleep(DRAIN_SECONDS)
        tunnel.disconnect()

    def _add(self, address: str) -> Replica:
        if address not in self._replicas:
            replica = self._replicas[address] = Replica()
            replica.watcher = asyncio.create_task(self._keep_connected(address, replica))
        return self._replicas[address]

    async def _keep_connected(self, address: str, replica: Replica) -> None:
        """Replaces a connection that breaks or falls silent, which also resolves its host name again."""
        dialer, delay = Dialer(address, self._tls, self._options), 0.0
        warn_at = time.monotonic() + FAILING_SECONDS
        while True:
            began = time.monotonic()
            try:
                connection = await dialer.connect()
                try:
                    await self._watch(connection, replica)
                finally:
                    warn_at = time.monotonic() + FAILING_SECONDS
            except grpc.aio.AioRpcError as error:
                replica.state = error.details() or error.code().name
            except (OSError, ValueError) as error:
                replica.state = str(error) or "no response"
            if time.monotonic() >= warn_at:
                log.warning("cannot connect to the replica at %s: %s", address, replica.state)
                warn_at = math.inf
            if time.monotonic() - began > REDIAL_SECONDS_MAX:
                delay = 0
            delay = min(max(2 * delay, REDIAL_SECONDS_MIN), REDIAL_SECONDS_MAX)
            await wait_at_most(replica.redial, random.uniform(delay / 2, delay))
            replica.redial.clear()

    async def _watch(self, connection: Connection, replica: Replica) -> None:
        def report_overdue() -> None:
            if self.route and self.route.channel is connection.channel:
                self.route.overdue.set()

        report, replica.connection = connection.first_report, connection
        try:
            while replica.connection:
                self._apply(report, connection, replica)
                overdue = asyncio.get_running_loop().call_later(REPORT_SECONDS, report_overdue)
                async with asyncio.timeout(SILENCE_SECONDS) as replica.silence:
                    report = await next_report(connection.reports)
                overdue.cancel()
        finally:
            connection.reports.cancel()
            replica.channel = replica.connection = None
            if not connection.shared and self._tunnel.channel is connection.channel:
                # The route must end before its channel closes, so that its calls fail as they do in a failover.
                self._tunnel.disconnect()
                self._tunnel.channel = None
            self._reroute()
            if replica.draining:
                replica.draining.end()
            await connection.close()

    def _apply(self, report: cluster_pb2.Topology, connection: Connection, replica: Replica) -> None:
        if not report.cluster_id:
            replica.state = "has not joined a cluster yet"
            return
        if self._cluster_id not in (b"", report.cluster_id):
            raise ValueError("belongs to another cluster; after a restore, restart this client")
        self._cluster_id = report.cluster_id
        is_new = not replica.channel
        replica.channel, replica.node_id, replica.state = connection.channel, report.node_id, "responds"
        members = [member.client_address for member in report.members]
        # Members that share an address advertise that of a load balancer.
        self.had_direct_path |= not connection.relayed and members.count(connection.address) == 1
        self.follow(report.leader)
        if is_new and not self.route and not self.had_direct_path:
            # The search for a path starts again, with this connection.
            self._set_route(None)
        # A replica that lags may still list members that were removed.
        current = rank(report.leader) == rank(self._leader)
        if current or not self.route:
            for address in members:
                self._add(address)
        if current and report.node_id == self._leader.node_id:
            for address in self._replicas.keys() - {*members, *self._seeds}:
                if self._replicas[address] is not replica:
                    self._replicas.pop(address).watcher.cancel()
