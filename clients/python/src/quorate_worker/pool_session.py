"""Keeps a pool worker's session across broken streams and leader changes. The rules are those of pool.proto."""

import asyncio
import logging
from collections.abc import AsyncIterator
from functools import partial
from itertools import islice

import grpc
from quorate.v1.pool_pb2 import (
    DrainPoolSession,
    JoinPoolRequest,
    JoinPoolResponse,
    OpenPoolSession,
    RunReport,
    RunReports,
)
from quorate.v1.pool_pb2_grpc import PoolsStub
from quorate.v1.session_pb2 import CloseSession, KeepAlive, SessionClosed

from . import timers
from .attempts import FINAL_CODES, Headers
from .channel import LeaderChannel
from .copies import CopyTable
from .errors import reason_of
from .failover import Failover
from .headers import of_process
from .renewals import Allowance, Renewals
from .runs import ItemHandler, RunTable
from .topology import Route, Topology
from .waiting import until

log = logging.getLogger(__name__)
# gRPC takes several turns of the event loop to read one message. A worker that reads this many in a second
# gets its renewals in time.
READS_PER_SECOND_MIN = 10
REPORTS_PER_BATCH = 512


class Outbox:
    """The requests of one stream. Keepalives wait neither for reports nor for the responses to earlier keepalives."""

    def __init__(self, runs: RunTable, leaving: list[JoinPoolRequest], interval: float, window: int) -> None:
        self._loop = asyncio.get_running_loop()
        self._runs, self._leaving, self._interval = runs, leaving, interval
        self._window, self._orders_read, self._last_receipt = window, 0, 0
        self.changed = asyncio.Event()
        self.opened = self.ended = self._keepalive_due = self._item_reports_wanted = False
        # What the leader has sent before `opened`, and the report that confirms it.
        self.digest: int | None = None
        self._confirmation: RunReport | None = None
        # Whether the leader has shown that it knows batches.
        self.may_batch = False

    async def requests(self, opening: JoinPoolRequest, renewals: Renewals) -> AsyncIterator[JoinPoolRequest]:
        self._schedule_keepalive()
        yield opening
        leaving_sent = 0
        while not self.ended:
            if confirmation := self._confirmation:
                self._confirmation = None
                yield JoinPoolRequest(report=confirmation)
            # A report follows if there is one: two keepalives in a row tell the leader that it has all reports.
            if self.opened and self._keepalive_due:
                self._schedule_keepalive()
                renewals.on_sent()
                yield JoinPoolRequest(keep_alive=KeepAlive())
            if self._is_receipt_due():
                self._last_receipt = self._orders_read
                yield JoinPoolRequest(report=RunReport(state=RunReport.STATE_STARTED, token=self._orders_read))
            while self.opened and leaving_sent < len(self._leaving):
                # `close` releases every run, so only the handlers' last reports must precede it.
                is_close = self._leaving[leaving_sent].HasField("close")
                while is_close and self.opened and (last := self._runs.next_report()):
                    if last.HasField("item_report"):
                        yield JoinPoolRequest(report=last)
                yield self._leaving[leaving_sent]
                leaving_sent += 1
            if self.opened and self._item_reports_wanted and (batch := self._runs.item_reports.next_batch()):
                self._item_reports_wanted = False
                yield JoinPoolRequest(item_reports=batch)
            if self.opened and self.may_batch and (reports := self._next_reports()):
                yield JoinPoolRequest(reports=RunReports(reports=reports))
            elif self.opened and (report := self._runs.next_report()):
                yield JoinPoolRequest(report=report)
            else:
                await self.changed.wait()
                self.changed.clear()

    def on_opened(self) -> None:
        self.opened, self._confirmation = True, self._runs.report_all(self.digest)
        self.changed.set()

    def end(self) -> None:
        self.opened, self.ended = False, True
        self.changed.set()

    def on_order(self) -> None:
        self._orders_read += 1
        if self._is_receipt_due():
            self.changed.set()

    def on_item_reports_wanted(self) -> None:
        self._item_reports_wanted = True
        self.changed.set()

    def _next_reports(self) -> list[RunReport]:
        return [*filter(None, islice(iter(self._runs.next_report, None), REPORTS_PER_BATCH))]

    def _is_receipt_due(self) -> bool:
        return 0 < self._window // 2 <= self._orders_read - self._last_receipt

    def _schedule_keepalive(self) -> None:
        self._keepalive_due = False
        self._loop.call_later(self._interval, self._on_keepalive_due)

    def _on_keepalive_due(self) -> None:
        self._keepalive_due = True
        self.changed.set()


class PoolSession:
    def __init__(
        self,
        opening: OpenPoolSession,
        handler: ItemHandler,
        stop_timeout: float | None,
        description: Headers,
        prepares: bool,
        allow_overlap: bool = False,
    ) -> None:
        self._ttl, self._keeps_deadline = opening.ttl_ms / 1000, not allow_overlap
        table = CopyTable if prepares else RunTable
        self.runs = table(handler, self._wake_outbox, self._ttl if self._keeps_deadline else None, stop_timeout)
        self._headers: Headers = (("quorate-prepares", "1"), ("quorate-reports-takeover", "1")) if prepares else ()
        self._headers += description
        self.drained: asyncio.Future[None] = asyncio.Future()
        self._opening = JoinPoolRequest(open=opening)
        self._opening.open.takes_batches = True
        # That of the last stream that has opened.
        self._outbox: Outbox | None = None
        # `drain` and `close`, which every later stream repeats.
        self._leaving: list[JoinPoolRequest] = []
        self._failover = Failover(self._ttl)
        self._allowance = Allowance(self._ttl)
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

    async def keep(self, channel: LeaderChannel) -> None:
        """Returns when the session has ended."""
        await channel._on_leader(partial(self._attach, channel._topology), self._ttl, self._failover.is_urgent)

    async def _attach(self, topology: Topology, route: Route, headers: Headers) -> None:
        """Runs one stream. Returns when the session has ended, and raises if another stream should follow."""
        headers = (*headers, of_process(), ("quorate-digest", "1"), ("quorate-reports-and-values", "1"), *self._headers)
        await self._failover.pause(topology, route)
        window = 0
        if self._keeps_deadline:
            # A renewal has half of the TTL before the deadline passes.
            window = int(self._ttl / 2 * READS_PER_SECOND_MIN)
            headers += (("quorate-deadline", "1"), ("quorate-order-window", str(window)))
        interval = self._ttl / timers.KEEPALIVE_DIVISOR
        outbox, renewals = Outbox(self.runs, self._leaving, interval, window), Renewals(topology, route, self._allowance)
        stream = PoolsStub(route.channel).JoinPool(outbox.requests(self._opening, renewals), metadata=headers)
        try:
            async with until(partial(renewals.wait_until_lost, self._silence_limit)):
                async for response in stream:
                    renewals.on_message()
                    if response.closed.why in (SessionClosed.WHY_CLOSED, SessionClosed.WHY_FENCED):
                        return
                    self._handle(response, topology, outbox, renewals)
        except TimeoutError:
            self._allowance.allow_for(self._silence_limit())
        except grpc.aio.AioRpcError as error:
            if error.code() in FINAL_CODES or not reason_of(error):
                raise
            # A limit or the feature level can change.
            if error.details() != self._last_rejection:
                self._last_rejection = error.details()
                log.warning("cannot join the pool yet: %s", error.details())
        finally:
            stream.cancel()
            renewals.close()
            outbox.end()
            self._failover.on_stream_end()
        raise ConnectionError("the stream ended")

    def _handle(self, response: JoinPoolResponse, topology: Topology, outbox: Outbox, renewals: Renewals) -> None:
        match response.WhichOneof("kind"):
            case "opened":
                opened = response.opened
                self._opening.open.session_id, self._opening.open.epoch = opened.session_id, opened.epoch
                self._outbox = outbox
                outbox.on_opened()
                self._renewed(topology, renewals.on_renewed(), opened.resume_within_ms)
            case "kept_alive":
                self._renewed(topology, renewals.on_renewed(), response.kept_alive.resume_within_ms)
            case "order" if not outbox.opened:
                outbox.digest = response.order.token
            case "order":
                self.runs.obey(response.order)
                outbox.on_order()
            case "orders":
                outbox.may_batch = True
                for order in response.orders.orders:
                    self.runs.obey(order)
                outbox.on_order()
            case "item_reports_wanted":
                outbox.on_item_reports_wanted()
            # An operator's drain does not count: it can be undone.
            case "drained" if self._leaving and not self.drained.done():
                self.drained.set_result(None)
            case "closed":
                topology.follow(response.closed.leader)

    def _silence_limit(self) -> float:
        # A new session waits for the replicas' disks, and has nothing to lose.
        return self._allowance.silence_limit if self.is_open else timers.TIMEOUT

    def _renewed(self, topology: Topology, sent_at: float, resume_within_ms: int) -> None:
        self._failover.on_renewed(resume_within_ms)
        deadline = sent_at + self._ttl * 2 / 3
        if self._keeps_deadline:
            self.runs.extend(deadline)
        # A slow renewal shows an overload, which haste would only add to.
        if asyncio.get_running_loop().time() - sent_at < self._ttl / timers.KEEPALIVE_DIVISOR:
            topology.pace.deadlines[self] = deadline
            self.runs.on_timely_renewal()

    def _wake_outbox(self) -> None:
        if self._outbox:
            self._outbox.changed.set()
