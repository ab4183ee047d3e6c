"""Keeps a pool worker's session across broken streams and leader changes. The rules are those of pool.proto."""

import asyncio
import logging
import random
from collections.abc import AsyncIterator

import grpc
from quorate.v1.pool_pb2 import DrainPoolSession, JoinPoolRequest, OpenPoolSession
from quorate.v1.pool_pb2_grpc import PoolsStub
from quorate.v1.session_pb2 import CloseSession, KeepAlive, SessionClosed

from .attempts import FINAL_CODES, Headers
from .errors import reason_of
from .runs import ItemHandler, RunTable
from .topology import Route

log = logging.getLogger(__name__)


class PoolSession:
    def __init__(self, opening: OpenPoolSession, handler: ItemHandler) -> None:
        self.runs = RunTable(handler, lambda report: self._send(JoinPoolRequest(report=report)))
        self.drained: asyncio.Future[None] = asyncio.Future()
        self._opening = JoinPoolRequest(open=opening)
        self._ttl = opening.ttl_ms / 1000
        # The requests of the current stream, once it is open.
        self._outbox: asyncio.Queue[JoinPoolRequest | None] | None = None
        # `drain` and `close`, which every later stream repeats.
        self._leaving: list[JoinPoolRequest] = []
        self._leader_id = 0
        self._resume_within = 0.0
        # The send time of the `open` or `keep_alive` that awaits its response.
        self._sent_at = 0.0
        self._last_rejection: str | None = None

    @property
    def is_open(self) -> bool:
        return bool(self._opening.open.session_id)

    def drain(self) -> None:
        self._leaving.append(JoinPoolRequest(drain=DrainPoolSession()))
        self._send(self._leaving[-1])

    def close(self) -> None:
        self._leaving.append(JoinPoolRequest(close=CloseSession()))
        self._send(self._leaving[-1])

    async def attach(self, route: Route, headers: Headers) -> None:
        """Runs one stream. Returns when the session has ended, and raises if it should be resumed."""
        # Workers spread their reconnects, unless that uses up a deadline.
        if route.node_id != self._leader_id and not self._opening.open.strict:
            await asyncio.sleep(random.uniform(self._resume_within / 2, self._resume_within))
        self._leader_id = route.node_id
        outbox: asyncio.Queue[JoinPoolRequest | None] = asyncio.Queue()
        # A keepalive overtakes the queue, which can hold a report for every item.
        keepalive_due = asyncio.Event()
        loop = asyncio.get_running_loop()

        async def requests() -> AsyncIterator[JoinPoolRequest]:
            yield self._opening
            while True:
                request = await outbox.get()
                if self._outbox is not outbox:
                    return
                if keepalive_due.is_set():
                    keepalive_due.clear()
                    self._sent_at = loop.time()
                    yield JoinPoolRequest(keep_alive=KeepAlive())
                if request:
                    yield request

        def keep_alive() -> None:
            keepalive_due.set()
            outbox.put_nowait(None)

        def renewed(late: asyncio.Timeout, resume_within_ms: int) -> None:
            if self._opening.open.strict:
                self.runs.extend(self._sent_at + self._ttl * 2 / 3)
            due = max(self._sent_at + self._ttl / 6, loop.time())
            loop.call_at(due, keep_alive)
            late.reschedule(due + self._ttl / 3)
            self._resume_within = resume_within_ms / 1000

        self._sent_at = loop.time()
        stream = PoolsStub(route.channel).JoinPool(requests(), metadata=headers)
        try:
            async with asyncio.timeout(self._ttl / 3) as late:
                async for response in stream:
                    match response.WhichOneof("kind"):
                        case "opened":
                            opened = response.opened
                            self._opening.open.session_id, self._opening.open.epoch = opened.session_id, opened.epoch
                            renewed(late, opened.resume_within_ms)
                            self._outbox = outbox
                            self.runs.report_all()
                            for request in self._leaving:
                                self._send(request)
                        case "kept_alive":
                            renewed(late, response.kept_alive.resume_within_ms)
                        case "order":
                            self.runs.obey(response.order)
                        # An operator's drain does not count: it can be undone.
                        case "drained" if self._leaving and not self.drained.done():
                            self.drained.set_result(None)
                        case "closed" if response.closed.why in (SessionClosed.WHY_CLOSED, SessionClosed.WHY_FENCED):
                            return
        except grpc.aio.AioRpcError as error:
            if error.code() in FINAL_CODES or not reason_of(error):
                raise
            # A limit or the feature level can change.
            if error.details() != self._last_rejection:
                self._last_rejection = error.details()
                log.warning("cannot join the pool yet: %s", error.details())
        finally:
            self._outbox = None
            stream.cancel()
            outbox.put_nowait(None)
        raise ConnectionError("the stream ended")

    def _send(self, request: JoinPoolRequest) -> None:
        if self._outbox:
            self._outbox.put_nowait(request)
