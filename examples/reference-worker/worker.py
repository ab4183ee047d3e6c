"""A pool's worker on generated stubs alone. It is the core of docs/internals/client-protocol.md, with no extension.

    QUORATE_SEEDS=HOST:PORT,... python worker.py POOL NAME TTL_MS

The numbered rules are those of proto/quorate/v1/pool.proto.
"""

import asyncio
import contextlib
import itertools
import os
import random
import signal
import sys
import time
from collections import deque
from collections.abc import AsyncIterator
from dataclasses import dataclass

import grpc
from quorate.v1.pool_pb2 import JoinPoolRequest, OpenPoolSession, RunOrder, RunReport
from quorate.v1.pool_pb2_grpc import PoolsStub
from quorate.v1.session_pb2 import CloseSession, KeepAlive, SessionClosed

HEADERS = (("quorate-forward", "leader"), ("quorate-deadline", "1"))
# A second open would fence the first, so the open of a new session gets this long.
NEW_SESSION_SECONDS = 12
FINAL_CODES = {
    grpc.StatusCode.INVALID_ARGUMENT,
    grpc.StatusCode.PERMISSION_DENIED,
    grpc.StatusCode.UNAUTHENTICATED,
    grpc.StatusCode.UNIMPLEMENTED,
}


async def work(order: RunOrder) -> None:
    """Replace this with your own work on an item. It runs until it is cancelled. If it returns, the item is assigned again."""
    print("start", order.key, order.token, order.payload.decode(), flush=True)
    try:
        await asyncio.Future()
    finally:
        print("stop", order.key, order.token, flush=True)


@dataclass
class Run:
    report: RunReport
    task: asyncio.Task[None] | None = None


class Worker:
    def __init__(self, opening: OpenPoolSession) -> None:
        self.opening, self.ttl = opening, opening.ttl_ms / 1000
        self.runs: dict[tuple[str, int], Run] = {}
        # Every task that has not ended, also that of a forgotten run.
        self.tasks: set[asyncio.Task[None]] = set()
        self.outbox: asyncio.Queue[JoinPoolRequest] = asyncio.Queue()
        # Set while the deadline is in the future.
        self.is_renewed = asyncio.Event()
        self.expiry: asyncio.TimerHandle | None = None
        self.is_leaving = False

    async def run(self, seeds: list[str]) -> None:
        """Any replica forwards the stream to the leader, so the worker just tries one seed after another."""
        for seed in itertools.cycle(seeds):
            try:
                # A connection of its own, because that of an earlier stream may be stuck.
                async with grpc.aio.insecure_channel(seed, [("grpc.use_local_subchannel_pool", 1)]) as channel:
                    has_ended = await self.attach(channel)
            except grpc.aio.AioRpcError as error:
                if error.code() in FINAL_CODES:
                    raise
                print(f"{seed}: {error.details()}", file=sys.stderr)
                has_ended = False
            except TimeoutError:
                print(f"{seed}: no response", file=sys.stderr)
                continue
            if has_ended:
                await self.forget_session()
                if self.is_leaving:
                    return
            await asyncio.sleep(1 if has_ended else random.uniform(0.02, 0.1))

    async def attach(self, channel: grpc.aio.Channel) -> bool:
        """Runs one stream, by rules 1 and 4. Returns whether the session has ended."""
        self.outbox, sent_at = asyncio.Queue(), deque([time.monotonic()])
        stream = PoolsStub(channel).JoinPool(self.requests(self.outbox), metadata=HEADERS)
        async with asyncio.timeout(self.ttl / 6 if self.opening.session_id else NEW_SESSION_SECONDS) as silence:
            with contextlib.ExitStack() as cleanup:
                async for response in stream:
                    # The next keepalive is due within a sixth of the TTL, and gets as long again.
                    silence.reschedule(asyncio.get_running_loop().time() + self.ttl / 3)
                    match response.WhichOneof("kind"):
                        case "opened":
                            self.opening.session_id, self.opening.epoch = response.opened.session_id, response.opened.epoch
                            print(f"session {self.opening.session_id} is open", file=sys.stderr)
                            self.renew(sent_at.popleft())
                            for run in self.runs.values():
                                self.outbox.put_nowait(JoinPoolRequest(report=run.report))
                            cleanup.callback(asyncio.create_task(self.keep_alive(sent_at)).cancel)
                        case "kept_alive":
                            self.renew(sent_at.popleft())
                        case "order":
                            self.obey(response.order)
                        case "closed":
                            return response.closed.why in (SessionClosed.WHY_CLOSED, SessionClosed.WHY_FENCED)
        return False

    async def requests(self, outbox: asyncio.Queue[JoinPoolRequest]) -> AsyncIterator[JoinPoolRequest]:
        yield JoinPoolRequest(open=self.opening)
        while True:
            yield await outbox.get()

    async def keep_alive(self, sent_at: deque[float]) -> None:
        while not (self.is_leaving and not self.tasks):
            await asyncio.sleep(self.ttl / 6)
            sent_at.append(time.monotonic())
            self.outbox.put_nowait(JoinPoolRequest(keep_alive=KeepAlive()))
        self.outbox.put_nowait(JoinPoolRequest(close=CloseSession()))

    def renew(self, sent_at: float) -> None:
        """Rule 6."""
        if (left := sent_at + self.ttl * 2 / 3 - time.monotonic()) > 0:
            if self.expiry:
                self.expiry.cancel()
            self.expiry = asyncio.get_running_loop().call_later(left, self.stop_all)
            self.is_renewed.set()

    def stop_all(self) -> None:
        self.is_renewed.clear()
        for task in self.tasks:
            task.cancel()

    def leave(self) -> None:
        """Rule 7. `keep_alive` closes the session once the runs have ended."""
        self.is_leaving = True
        self.stop_all()

    async def forget_session(self) -> None:
        """Rule 5."""
        self.stop_all()
        await asyncio.gather(*self.tasks, return_exceptions=True)
        self.runs.clear()
        self.opening.session_id = self.opening.epoch = 0

    def obey(self, order: RunOrder) -> None:
        """Rule 2."""
        run_id = order.key, order.token
        if run := self.runs.get(run_id):
            if run.task and order.action in (RunOrder.ACTION_STOP, RunOrder.ACTION_FORGET):
                run.task.cancel()
            if order.action == RunOrder.ACTION_FORGET:
                del self.runs[run_id]
        elif order.action in (RunOrder.ACTION_RUN, RunOrder.ACTION_STOP):
            run = self.runs[run_id] = Run(RunReport(state=RunReport.STATE_STARTED, key=order.key, token=order.token))
            if order.action == RunOrder.ACTION_STOP or self.is_leaving:
                self.report(run, RunReport.STATE_STOPPED)
            else:
                run.task = asyncio.create_task(self.execute(run, order))
                self.tasks.add(run.task)
                run.task.add_done_callback(lambda task: self.on_ended(run, task))

    async def execute(self, run: Run, order: RunOrder) -> None:
        await self.is_renewed.wait()
        self.report(run, RunReport.STATE_READY)
        await work(order)

    def on_ended(self, run: Run, task: asyncio.Task[None]) -> None:
        self.tasks.remove(task)
        if not task.cancelled() and (error := task.exception()):
            run.report.error = repr(error)
            self.report(run, RunReport.STATE_FAILED)
        else:
            self.report(run, RunReport.STATE_STOPPED)

    def report(self, run: Run, state: RunReport.State.ValueType) -> None:
        """Rule 3. A report that is lost with its stream is repeated after the next `opened`."""
        run.report.state = state
        self.outbox.put_nowait(JoinPoolRequest(report=run.report))


async def main(pool: str, name: str, ttl_ms: str) -> None:
    worker = Worker(OpenPoolSession(pool=pool, name=name, ttl_ms=int(ttl_ms)))
    session = asyncio.create_task(worker.run(os.environ["QUORATE_SEEDS"].split(",")))
    loop = asyncio.get_running_loop()

    def on_signal() -> None:
        worker.leave()
        # If no leader confirms the close, the session expires.
        loop.call_later(worker.ttl if worker.opening.session_id else 0, session.cancel)

    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, on_signal)
    with contextlib.suppress(asyncio.CancelledError):
        await session


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:4]))
