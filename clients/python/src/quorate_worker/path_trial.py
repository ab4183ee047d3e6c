"""Tries one path to the leader: direct, or through a replica that forwards. See path.proto."""

from typing import Protocol

from quorate.v1.cluster_pb2 import Topology
from quorate.v1.error_pb2 import LeaderHint
from quorate.v1.path_pb2 import ProbePathRequest

from .config import Tls
from .dial import Connection, Dialer, Options, open_watch
from .headers import to_node
from .hurry import Hurry
from .pace import Pace

# More than a jumbo frame.
_PADDING = bytes(10_000)


class Replicas(Protocol):
    """What the choice of a path needs to know of the cluster."""

    # Whether any member has ever responded at an address of its own. If not, the client waits for that only once.
    had_direct_path: bool
    first_leader_at: float
    hurry: Hurry
    pace: Pace

    def connections(self) -> list[Connection]:
        """Those that respond, and pass through no other replica."""

    def learn_leader(self, report: Topology) -> None:
        """Takes the report of a connection that is not in use. Raises ValueError for one of another cluster."""


class Trials:
    """A path is given by a connection to its first replica."""

    def __init__(self, leader: LeaderHint, tls: Tls | None, options: Options, replicas: Replicas) -> None:
        self.leader, self._tls, self._options, self._replicas = leader, tls, options, replicas

    def is_direct(self, path: Connection) -> bool:
        return not path.is_detour and path.first_report.node_id == self.leader.node_id

    async def open(self, path: Connection, replaces: int = 0) -> Connection:
        """Returns a new connection to the leader, once large packets have passed both ways."""
        dialer = Dialer(path.address, self._tls, self._options)
        dialer.direct = path.direct
        connection = await dialer.connect()
        try:
            if connection.first_report.node_id != self.leader.node_id:
                # The client's only other connection may lead to a frozen leader.
                self._replicas.learn_leader(connection.first_report)
                connection.reports.cancel()
                connection = await self._forward(connection)
            return await self._verify(connection, path, ProbePathRequest(replaces=replaces))
        except BaseException:
            await connection.close()
            raise

    async def share(self, path: Connection) -> Connection:
        """Like `open`, over the channel of `path` itself."""
        connection = await self._forward(path)
        connection.shared = True
        try:
            return await self._verify(connection, path, ProbePathRequest())
        except BaseException:
            await connection.close()
            raise

    async def _forward(self, first: Connection) -> Connection:
        connection = await open_watch(first.channel, to_node(self.leader.node_id))
        connection.direct = first.direct
        return connection

    async def _verify(self, connection: Connection, path: Connection, request: ProbePathRequest) -> Connection:
        self._replicas.learn_leader(connection.first_report)
        if connection.first_report.node_id != self.leader.node_id:
            raise ValueError("another replica responds")
        request.padding = _PADDING
        await connection.probe(request, to_node(self.leader.node_id))
        connection.address, connection.is_detour = path.address, not self.is_direct(path)
        return connection
