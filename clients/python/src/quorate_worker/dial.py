"""Opens a connection to one address, up to the replica's first response."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import grpc
from quorate.v1.cluster_pb2 import Topology, WatchTopologyRequest
from quorate.v1.cluster_pb2_grpc import ClusterStub
from quorate.v1.path_pb2 import ProbePathRequest
from quorate.v1.path_pb2_grpc import PathsStub

from .config import Tls
from .errors import if_closed_raise
from .headers import dialled, of_process, to_node
from .password_tls import PasswordTls, explain

# An attempt gets as long as gRPC gives it. Others start meanwhile, because TCP resends ever more rarely, and a name
# may have a new address.
ATTEMPT_INTERVAL_SECONDS, ATTEMPTS = 5, 4
# Enough for the largest page of a listing.
RESPONSE_BYTES_MAX = 64 << 20
Options = Sequence[tuple[str, int | str]]
FAILURES = (grpc.aio.AioRpcError, OSError, ValueError)
# More than a jumbo frame.
_PADDING = bytes(10_000)


@dataclass(eq=False)
class Connection:
    channel: grpc.aio.Channel
    reports: grpc.aio.UnaryStreamCall[WatchTopologyRequest, Topology]
    first_report: Topology
    # The replica's id for the connection.
    id: int = 0
    # The address that was dialed, and whether that avoided the web proxy.
    address: str = ""
    direct: bool = False
    # The time of the last message of any call.
    heard_at: float = field(default_factory=time.monotonic)
    # Whether this is the replica's address for operators.
    is_operator_port: bool = False
    # The connection that a path search has dialled to replace this one.
    successor: Connection | None = None

    def on_message(self) -> None:
        self.heard_at = time.monotonic()

    async def next_report(self) -> Topology:
        with if_closed_raise(ConnectionError):
            report = await _read_report(self.reports)
        self.on_message()
        return report

    async def read_hurried_reports(self, use: Callable[[Topology], None]) -> None:
        """Ignores a failure, which the connection's own stream reports."""
        with contextlib.suppress(*FAILURES), if_closed_raise(ConnectionError):
            reports = ClusterStub(self.channel).WatchTopology(WatchTopologyRequest(hurried=True))
            try:
                while True:
                    use(await _read_report(reports))
            finally:
                reports.cancel()

    async def reaches(self, node_id: int, request: ProbePathRequest | None = None) -> bool:
        with contextlib.suppress(*FAILURES), if_closed_raise(ConnectionError):
            await PathsStub(self.channel).Probe(request or ProbePathRequest(), metadata=[to_node(node_id)])
            return True
        return False

    async def carries_large_packets(self, node_id: int, replaces: Connection | None = None) -> bool:
        return await self.reaches(node_id, ProbePathRequest(padding=_PADDING, replaces=replaces.id if replaces else 0))

    def disconnect(self) -> None:
        """The reader of the reports then ends the route, and closes the connection."""
        self.reports.cancel()

    async def close(self) -> None:
        self.disconnect()
        await self.channel.close()


class Dialer:
    def __init__(self, address: str, tls: Tls | PasswordTls | None, options: Options) -> None:
        self.address, self._tls, self._options = address, tls, options
        # A proxy in the environment may be meant only for the web, so attempts alternate until one succeeds.
        self.direct = False

    async def connect(self, may_wait: Callable[[], bool]) -> Connection:
        """Returns the result of the first attempt that ends.

        While `may_wait` is true, no further attempt starts. A fleet's would slow down a replica that is catching up.
        """
        attempts: dict[asyncio.Task[Connection], tuple[grpc.aio.Channel, bool]] = {}
        try:
            for _ in range(ATTEMPTS):
                if not attempts or not may_wait():
                    channel = self._channel()
                    attempts[asyncio.create_task(_open_watch(channel, self.address))] = channel, self.direct
                    self.direct = not self.direct
                done, _ = await asyncio.wait(attempts, timeout=ATTEMPT_INTERVAL_SECONDS, return_when="FIRST_COMPLETED")
                for attempt in done:
                    connection = attempt.result()
                    _, self.direct = attempts.pop(attempt)
                    connection.address, connection.direct = self.address, self.direct
                    return connection
            raise TimeoutError
        except grpc.aio.AioRpcError as error:
            if isinstance(self._tls, PasswordTls):
                raise ConnectionError(explain(error.details() or error.code().name)) from None
            raise
        finally:
            for attempt, (channel, _) in attempts.items():
                attempt.cancel()
                await channel.close()

    def _channel(self) -> grpc.aio.Channel:
        given = dict(self._options)
        defaults = {
            "grpc.max_receive_message_length": RESPONSE_BYTES_MAX,
            "grpc.enable_http_proxy": int(not self.direct or "grpc.http_proxy" in given),
            # Otherwise a new channel inherits the connection, or the backoff, of the one that it replaces.
            "grpc.use_local_subchannel_pool": 1,
        }
        options = [*self._options, *(option for option in defaults.items() if option[0] not in given)]
        if isinstance(self._tls, PasswordTls):
            ca = self._tls.current_ca()
            options.insert(0, ("grpc.ssl_target_name_override", ca.host))
            return grpc.aio.secure_channel(self.address, ca.credentials(), options)
        if self._tls:
            return grpc.aio.secure_channel(self.address, self._tls.credentials(), options)
        return grpc.aio.insecure_channel(self.address, options)


async def _open_watch(channel: grpc.aio.Channel, address: str) -> Connection:
    request = WatchTopologyRequest(allows_rest=True)
    with if_closed_raise(ConnectionError):
        reports = ClusterStub(channel).WatchTopology(request, metadata=(of_process(), dialled(address)))
        first_report = await _read_report(reports)
        headers = await reports.initial_metadata()
    connection_id = int(headers.get("quorate-connection-id") or 0)
    is_operator_port = bool(headers.get("quorate-operator-port"))
    return Connection(channel, reports, first_report, connection_id, is_operator_port=is_operator_port)


async def _read_report(reports: grpc.aio.UnaryStreamCall[WatchTopologyRequest, Topology]) -> Topology:
    report = await reports.read()
    if not isinstance(report, Topology):
        raise ConnectionError("closed the stream")
    return report
