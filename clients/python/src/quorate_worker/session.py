"""Keeps a worker's session open across broken streams and leader changes. See session.proto."""

import asyncio
import contextlib
import copy
import logging
import random
from collections.abc import AsyncIterator, Mapping

from quorate.v1.assignment_pb2 import DrainWorker, TakeWork, ViewSeen, WorkKind
from quorate.v1.session_pb2 import (
    WORKER_KIND_DATA_NODE,
    AttachRequest,
    AttachResponse,
    CloseSession,
    KeepAlive,
    OpenSession,
    SessionClosed,
    Worker,
)
from quorate.v1.session_pb2_grpc import SessionsStub
from quorate.v1.worker_health_pb2 import ReportProgressRequest

from . import timers
from .assignments import REPORTS_PER_MESSAGE, AssignmentTable, Handler
from .attempts import Headers
from .coordinator import Coordinator
from .errors import Rejected
from .failover import Failover
from .headers import of_process
from .renewals import Allowance, Renewals
from .topology import Route
from .waiting import until

log = logging.getLogger(__name__)


class Session:
    """Runs `handlers[kind]` for each assignment. Without handlers, the session only announces the worker.

    A data node cancels its handlers after two thirds of the TTL without a renewal, and starts them again if the session
    has survived. Its channels move only after the whole TTL. With `allow_overlap`, they move soon after a crash, and the
    handlers run through an outage of Quorate, and so beside a successor.
    """

    def __init__(
        self,
        coordinator: Coordinator,
        worker: Worker,
        handlers: Mapping[WorkKind.ValueType, Handler],
        ttl: float,
        *,
        allow_overlap: bool = False,
    ) -> None:
        self._coordinator, self._worker, self._handlers, self._ttl = coordinator, worker, handlers, ttl
        self._table = AssignmentTable(handlers, session_id=0, epoch=0)
        # The requests of the current stream; None ends them.
        self._outbox: asyncio.Queue[AttachRequest | None] = asyncio.Queue()
        self._failover, self._allowance = Failover(ttl), Allowance(ttl)
        self._draining = False
        self._keeps_deadline = worker.kind == WORKER_KIND_DATA_NODE and not allow_overlap
        if self._keeps_deadline:
            self._worker = copy.deepcopy(worker)
            self._worker.capacity["quorate.strict"] = 1
        self._deadline: asyncio.TimerHandle | None = None
        # Set from the deadline until another stream is open, which lists the assignments again.
        self._is_overdue = False

    async def run(self) -> None:
        """Returns after `drain`. If the session is fenced, stops all assignments and opens a new one (rule 8)."""
        while True:
            progress = asyncio.create_task(self._report_progress())
            try:
                await self._coordinator._on_leader(self._attach, self._ttl, self._failover.is_urgent)
            except Rejected as error:
                if error.reason not in ("SESSION_FENCED", "SESSION_NOT_FOUND"):
                    raise
            finally:
                progress.cancel()
                if self._deadline:
                    self._deadline.cancel()
                await self._table.stop_all()
            if self._draining:
                return
            log.warning("session %d was fenced", self._table.session_id)
            self._table = AssignmentTable(self._handlers, session_id=0, epoch=0)
            # Two processes with one name fence each other; the pause keeps that from becoming a busy loop.
            await asyncio.sleep(random.uniform(1, 2))

    def drain(self) -> None:
        """Hands the assignments over to other workers, and then closes the session."""
        self._draining = True
        if self._handlers:
            self._outbox.put_nowait(AttachRequest(drain=DrainWorker(draining=True)))
        else:
            self._outbox.put_nowait(AttachRequest(close=CloseSession()))

    async def _attach(self, leader: Route, headers: Headers) -> None:
        """Runs one stream. Returns when the session has ended, and raises if it should be resumed."""
        topology = self._coordinator._topology
        await self._failover.pause(topology, leader)
        outbox = self._outbox = asyncio.Queue()
        opening = OpenSession(
            worker=self._worker,
            ttl_ms=round(self._ttl * 1000),
            session_id=self._table.session_id,
            epoch=self._table.epoch,
            # Revision 0 requests the full list on every stream, so a partly received update needs no care.
            takes_work=TakeWork(revision=0) if self._handlers else None,
        )

        renewals = Renewals(topology, leader, self._allowance)

        async def requests() -> AsyncIterator[AttachRequest]:
            yield AttachRequest(open=opening)
            while request := await outbox.get():
                if request.HasField("keep_alive"):
                    renewals.on_sent()
                yield request

        stream = SessionsStub(leader.channel).Attach(requests(), metadata=(*headers, of_process()))
        sender: asyncio.Task[None] | None = None
        try:
            async with until(lambda: renewals.wait_until_lost(self._silence_limit)):
                async for response in stream:
                    renewals.on_message()
                    if response.closed.why in (SessionClosed.WHY_FENCED, SessionClosed.WHY_CLOSED):
                        return
                    if self._is_overdue and response.WhichOneof("kind") not in ("opened", "closed"):
                        break
                    if response.WhichOneof("kind") in ("opened", "kept_alive"):
                        deadline = topology.pace.deadlines[self] = renewals.on_renewed() + self._ttl * 2 / 3
                        self._extend_deadline(deadline)
                    self._handle(response)
                    sender = sender or asyncio.create_task(self._send_reports_and_keepalives())
        finally:
            stream.cancel()
            renewals.close()
            self._failover.on_stream_end()
            outbox.put_nowait(None)
            if sender:
                sender.cancel()
        raise ConnectionError("the stream ended")

    def _extend_deadline(self, deadline: float) -> None:
        """Rule 14."""
        if self._keeps_deadline:
            if self._deadline:
                self._deadline.cancel()
            loop = asyncio.get_running_loop()
            self._deadline, self._is_overdue = loop.call_at(deadline, self._on_deadline), deadline <= loop.time()

    def _on_deadline(self) -> None:
        log.warning("the session was not renewed in time; stopping all assignments")
        self._is_overdue = True
        self._table.cancel_all()

    def _silence_limit(self) -> float:
        return self._ttl if self._table.session_id else timers.TIMEOUT

    def _handle(self, response: AttachResponse) -> None:
        match response.WhichOneof("kind"):
            case "opened":
                opened = response.opened
                log.info("%s session %d", "resumed" if opened.resumed else "opened", opened.session_id)
                self._failover.on_renewed(opened.resume_within_ms)
                self._table.session_id, self._table.epoch = opened.session_id, opened.epoch
                if self._table.in_flight is not None:
                    self._outbox.put_nowait(AttachRequest(report=self._table.in_flight))
                if self._draining:
                    self.drain()
            case "kept_alive":
                self._failover.on_renewed(response.kept_alive.resume_within_ms)
            case "closed":
                self._coordinator._topology.follow(response.closed.leader)
            case "reported":
                self._table.acknowledge(response.reported.number)
            case "assignments":
                self._table.apply(response.assignments)
                if response.assignments.view:
                    self._outbox.put_nowait(AttachRequest(seen=ViewSeen(view=response.assignments.view)))
                if self._draining and self._table.drained:
                    self._outbox.put_nowait(AttachRequest(close=CloseSession()))

    async def _report_progress(self) -> None:
        while True:
            await asyncio.sleep(1)
            advanced = self._table.take_progress()
            for start in range(0, len(advanced), REPORTS_PER_MESSAGE):
                request = ReportProgressRequest(session_id=self._table.session_id, epoch=self._table.epoch)
                request.advanced.extend(advanced[start : start + REPORTS_PER_MESSAGE])
                # The stream reports a session that has ended.
                with contextlib.suppress(Rejected):
                    await self._coordinator.read(lambda q: q.worker_health.ReportProgress, request)

    async def _send_reports_and_keepalives(self) -> None:
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._ttl / timers.KEEPALIVE_DIVISOR):
                    while True:
                        self._table.has_reports.clear()
                        if report := self._table.next_report():
                            self._outbox.put_nowait(AttachRequest(report=report))
                        await self._table.has_reports.wait()
            self._outbox.put_nowait(AttachRequest(keep_alive=KeepAlive()))
