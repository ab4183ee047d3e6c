"""Keeps a pool worker's session across broken streams and leader changes. The rules are those of pool.proto."""

import asyncio
import logging
import random
from collections import deque
from collections.abc import AsyncIterator

import grpc
from quorate.v1.pool_pb2 import DrainPoolSession, JoinPoolRequest, OpenPoolSession, RunReport
from quorate.v1.pool_pb2_grpc import PoolsStub
from quorate.v1.session_pb2 import CloseSession, KeepAlive, SessionClosed

from .attempts import FINAL_CODES, Headers
from .copies import CopyTable
from .errors import reason_of
from .headers import of_process
from .path import OVERDUE_SECONDS
from .runs import ItemHandler, RunTable
from .topology import SILENCE_SECONDS, Route

log = logging.getLogger(__name__)
# gRPC takes several turns of the event loop to read one message. A strict worker that reads this many in a second
# gets its renewals in time.
READS_PER_SECOND_MIN = 10


class Outbox:
    """The requests of one stream. Keepalives wait neither for reports nor for the responses to earlier keepalives."""

    def __init__(self, runs: RunTable, leaving: list[JoinPoolRequest], interval: float, window: int) -> None:
        self._loop = asyncio.get_running_loop()
        self._runs, self._leaving, self._interval = runs, leaving, interval
        self._window, self._orders_read, self._last_receipt = window, 0, 0
        self.changed = asyncio.Event()
        self.opened = self.ended = self._keepalive_due = False
        # The send time of each `open` or `keep_alive` that awaits its response.
        self.sent_at: deque[float] = deque()
        # Set when one of them takes so long that the path needs a check.
        self.overdue = asyncio.Event()

    async def requests(self, opening: JoinPoolRequest) -> AsyncIterator[JoinPoolRequest]:
        yield self._renewal(opening)
        leaving_sent = 0
        while not self.ended:
            # A report follows if there is one: two keepalives in a row tell the leader that it has all reports.
            if self.opened and self._keepalive_due:
                yield self._renewal(JoinPoolRequest(keep_alive=KeepAlive()))
            if self._is_receipt_due():
                self._last_receipt = self._orders_read
                yield JoinPoolRequest(report=RunReport(state=RunReport.STATE_STARTED, token=self._orders_read))
            while self.opened and leaving_sent < len(self._leaving):
                yield self._leaving[leaving_sent]
                leaving_sent += 1
            if self.opened and (report := self._runs.next_report()):
                yield JoinPoolRequest(report=report)
            else:
                await self.changed.wait()
                self.changed.clear()

    def end(self) -> None:
        self.opened, self.ended = False, True
        self.changed.set()

    def on_order(self) -> None:
        self._orders_read += 1
        if self._is_receipt_due():
            self.changed.set()

    def _is_receipt_due(self) -> bool:
        return 0 < self._window // 2 <= self._orders_read - self._last_receipt

    def _renewal(self, request: JoinPoolRequest) -> JoinPoolRequest:
        self.sent_at.append(self._loop.time())
        self._keepalive_due = False
        self._loop.call_later(self._interval, self._on_keepalive_due)
        self._loop.call_later(OVERDUE_SECONDS, self._check_response, self.sent_at[-1])
        return request

    def _check_response(self, sent_at: float) -> None:
        if self.sent_at and self.sent_at[0] <= sent_at:
            self.overdue.set()

    def _on_keepalive_due(self) -> None:
        self._keepalive_due = True
        self.changed.set()


class PoolSession:
    def __init__(
        self, opening: OpenPoolSession, handler: ItemHandler, stop_timeout: float | None, zone: str, prepares: bool
    ) -> None:
        self.runs = (CopyTable if prepares else RunTable)(handler, self._wake_outbox, opening.strict, stop_timeout)
        self._headers: Headers = (("quorate-prepares", "1"), ("quorate-reports-takeover", "1")) if prepares else ()
        if zone:
            self._headers += (("quorate-zone-bin", zone.encode()),)
        self.drained: asyncio.Future[None] = asyncio.Future()
        self._opening = JoinPoolRequest(open=opening)
        self._ttl = opening.ttl_ms / 1000
        self._outbox: Outbox | None = None
        # `drain` and `close`, which every later stream repeats.
        self._leaving: list[JoinPoolRequest] = []
        self._leader_id = 0
        self._resume_within = 0.0
        # The send time of the last `open` or `keep_alive` that got its response.
        self._renewed_at = 0.0
        self._last_rejection: str | None = None

    @property
    def is_open(self) -> bool:
        return bool(self._opening.open.session_id)

    @property
    def is_connected(self) -> bool:
        return bool(self._outbox and self._outbox.opened)

    def drain(self) -> None:
        self._leaving.append(JoinPoolRequest(drain=DrainPoolSession()))
        self._wake_outbox()

    def close(self) -> None:
        self._leaving.append(JoinPoolRequest(close=CloseSession()))
        self._wake_outbox()

    async def attach(self, route: Route, headers: Headers) -> None:
        """Runs one stream. Returns when the session has ended, and raises if it should be resumed."""
        headers = (*headers, of_process())
        # Workers spread their reconnects, unless that uses up a deadline.
        if route.node_id != self._leader_id and not self._opening.open.strict:
            await asyncio.sleep(random.uniform(self._resume_within / 2, self._resume_within))
        self._leader_id = route.node_id
        loop = asyncio.get_running_loop()
        window = 0
        if self._opening.open.strict:
            # A renewal has half of the TTL before the deadline passes.
            window = int(self._ttl / 2 * READS_PER_SECOND_MIN)
            headers += (("quorate-order-window", str(window)),)
        outbox = self._outbox = Outbox(self.runs, self._leaving, self._ttl / 6, window)
        outbox.overdue = route.overdue
        stream = PoolsStub(route.channel).JoinPool(outbox.requests(self._opening), metadata=headers + self._headers)
        try:
            # A new session waits for the replicas' disks, and has nothing to lose.
            async with asyncio.timeout(max(self._ttl / 3, 0 if self.is_open else SILENCE_SECONDS)) as late:
                async for response in stream:
                    match response.WhichOneof("kind"):
                        case "opened":
                            opened = response.opened
                            self._opening.open.session_id, self._opening.open.epoch = opened.session_id, opened.epoch
                            self._renewed(outbox.sent_at.popleft(), opened.resume_within_ms)
                            self.runs.report_all()
                            outbox.opened = True
                            outbox.changed.set()
                        case "kept_alive":
                            self._renewed(outbox.sent_at.popleft(), response.kept_alive.resume_within_ms)
                        case "order":
                            self.runs.obey(response.order)
                            outbox.on_order()
                        # An operator's drain does not count: it can be undone.
                        case "drained" if self._leaving and not self.drained.done():
                            self.drained.set_result(None)
                        case "closed" if response.closed.why in (SessionClosed.WHY_CLOSED, SessionClosed.WHY_FENCED):
                            return
                    # A `kept_alive` can wait behind thousands of orders, so only silence breaks the stream.
                    late.reschedule(max(self._renewed_at + self._ttl / 6, loop.time()) + self._ttl / 3)
        except grpc.aio.AioRpcError as error:
            if error.code() in FINAL_CODES or not reason_of(error):
                raise
            # A limit or the feature level can change.
            if error.details() != self._last_rejection:
                self._last_rejection = error.details()
                log.warning("cannot join the pool yet: %s", error.details())
        finally:
            stream.cancel()
            outbox.end()
        raise ConnectionError("the stream ended")

    def _renewed(self, sent_at: float, resume_within_ms: int) -> None:
        self._renewed_at, self._resume_within = sent_at, resume_within_ms / 1000
        if self._opening.open.strict:
            self.runs.extend(sent_at + self._ttl * 2 / 3)

    def _wake_outbox(self) -> None:
        if self._outbox:
            self._outbox.changed.set()
