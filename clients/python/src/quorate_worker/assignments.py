"""Runs one task for each assignment and collects the reports. The rules are those of assignment.proto."""

import asyncio
import itertools
import logging
from collections.abc import Awaitable, Callable, Mapping

from quorate.v1.assignment_pb2 import (
    Assignment,
    Assignments,
    BuiltIndex,
    ReportWork,
    ShardView,
    Work,
    WorkKind,
    WorkReleased,
    WorkReport,
)

from .errors import describe_failure
from .view import View

log = logging.getLogger(__name__)
REPORTS_PER_MESSAGE = 512
STOP_WARNING_SECONDS = 30


class Job:
    """One assignment, as its handler sees it."""

    def __init__(self, assignment: Assignment, session_id: int, epoch: int, report: Callable[[WorkReport], None]):
        self.work = assignment.work
        # The latest generation.
        self.assignment = assignment
        # Calls that only the assignment's holder may make carry these.
        self.session_id, self.epoch = session_id, epoch
        # For a shard leader: the latest view, once `has_view` is set.
        self.view = View()
        self.has_view = asyncio.Event()
        self._report = report
        self._changed = asyncio.Event()
        self._changed.set()
        self._advanced = self._cancelled = False

    def hold(self, assignment: Assignment) -> None:
        """Reports that this generation is in service."""
        if not self._cancelled:
            self._report(WorkReport(work=self.work, held=assignment.generation))

    def progress(self) -> None:
        """Restarts the deadline of a take, build or release. Call it after each step, from any thread."""
        self._advanced = True

    async def next_generation(self) -> Assignment:
        """Waits for a generation that this method has not returned yet."""
        await self._changed.wait()
        self._changed.clear()
        return self.assignment

    def update(self, assignment: Assignment) -> None:
        if assignment.generation != self.assignment.generation:
            self._changed.set()
        self.assignment = assignment


# Runs until it is cancelled, which means that the assignment has ended. An exception is reported as `failed`.
# Only the handler of an index task returns.
Handler = Callable[[Job], Awaitable[BuiltIndex]]


def key_of(work: Work) -> bytes:
    return work.SerializeToString(deterministic=True)


def describe(work: Work) -> str:
    return " ".join(str(work).split())


class AssignmentTable:
    """The assignments of one session. It outlives the session's streams."""

    def __init__(self, handlers: Mapping[WorkKind.ValueType, Handler], session_id: int, epoch: int) -> None:
        self.session_id, self.epoch = session_id, epoch
        self.has_reports = asyncio.Event()
        # Sent, and not yet acknowledged. A new stream must resend it.
        self.in_flight: ReportWork | None = None
        self.drained = False
        self._handlers = handlers
        self._jobs: dict[bytes, tuple[Job, asyncio.Task[None]]] = {}
        # Handlers that were cancelled and have not ended yet.
        self._stopping: dict[bytes, dict[asyncio.Task[None], Job]] = {}
        self._unsent: dict[bytes, WorkReport] = {}
        self._numbers = itertools.count(1)
        # Assignments that this worker has ended; updates for them are ignored until the acknowledgement (rule 5).
        self._ended: set[bytes] = set()
        # What an update has listed so far, if it is a full list, and its changes to views.
        self._listed: set[bytes] | None = None
        self._view_changes: list[ShardView] = []

    def apply(self, update: Assignments) -> None:
        if update.anew:
            self._listed, self._view_changes = set(), []
        for assignment in update.assignments:
            self._assign(assignment)
        for work in update.gone:
            self._stop(key_of(work))
        self._view_changes.extend(update.shards)
        if not update.revision:
            return
        if self._listed is not None:
            for key in self._jobs.keys() - self._listed:
                self._stop(key)
        # The changes to views take effect together (rule 9).
        for change in self._view_changes:
            if running := self._jobs.get(key_of(change.shard)):
                job, _ = running
                if change.anew or job.has_view.is_set():
                    job.view = job.view.updated(change)
                    job.has_view.set()
        self._listed, self._view_changes = None, []
        self.drained = update.draining and not self._jobs and not self._ended

    def cancel_all(self) -> None:
        """Reports nothing, so the next full list starts the assignments again."""
        for key in list(self._jobs):
            self._stop(key)

    async def stop_all(self) -> None:
        self.cancel_all()
        jobs = {task: job for tasks in self._stopping.values() for task, job in tasks.items()}
        running = set(jobs)
        while running:
            _, running = await asyncio.wait(running, timeout=STOP_WARNING_SECONDS)
            for task in running:
                log.error("still waiting for the cancelled handler of %s", describe(jobs[task].work))

    def take_progress(self) -> list[Work]:
        """The assignments that have advanced since the last call."""
        jobs = [job for job, _ in self._jobs.values()]
        jobs += [job for tasks in self._stopping.values() for job in tasks.values()]
        advanced = [job for job in jobs if job._advanced]
        for job in advanced:
            job._advanced = False
        return [job.work for job in advanced]

    def next_report(self) -> ReportWork | None:
        """The next batch to send, unless one is in flight (rule 6)."""
        if self.in_flight is not None or not self._unsent:
            return None
        keys = list(self._unsent)[:REPORTS_PER_MESSAGE]
        self.in_flight = ReportWork(number=next(self._numbers), reports=[self._unsent.pop(key) for key in keys])
        return self.in_flight

    def acknowledge(self, number: int) -> None:
        if self.in_flight is not None and self.in_flight.number == number:
            self._ended -= {key_of(report.work) for report in self.in_flight.reports if not report.HasField("held")}
            self.in_flight = None
            self.has_reports.set()

    def _assign(self, assignment: Assignment) -> None:
        key = key_of(assignment.work)
        if self._listed is not None:
            self._listed.add(key)
        if key in self._ended:
            return
        if assignment.release:
            self._stop(key)
            self._ended.add(key)
            if key not in self._stopping:
                self._report(WorkReport(work=assignment.work, released=WorkReleased()))
        elif key in self._jobs:
            self._jobs[key][0].update(assignment)
        else:
            log.info("taking %s", describe(assignment.work))
            job = Job(assignment, self.session_id, self.epoch, self._report)
            self._jobs[key] = job, asyncio.create_task(self._run(job))

    async def _run(self, job: Job) -> None:
        # An eager task would start the handler before the table has its job.
        await asyncio.sleep(0)
        key = key_of(job.work)
        if key in self._stopping:
            await asyncio.wait(self._stopping[key])
        try:
            if job.work.kind not in self._handlers:
                raise NotImplementedError("this worker does not take this kind of assignment")
            report = WorkReport(work=job.work, built=await self._handlers[job.work.kind](job))
        except Exception as error:
            log.exception("failed at %s", describe(job.work))
            report = WorkReport(work=job.work, failed=describe_failure(error))
        if not job._cancelled:
            del self._jobs[key]
            self._report(report)

    def _stop(self, key: bytes) -> None:
        """Does not wait for the handler, whose cleanup must not delay other assignments."""
        if running := self._jobs.pop(key, None):
            job, task = running
            log.info("stopping %s", describe(job.work))
            job._cancelled = True
            task.cancel()
            self._stopping.setdefault(key, {})[task] = job
            task.add_done_callback(lambda _: self._stopped(key, task))
        if key not in self._ended:
            self._unsent.pop(key, None)

    def _stopped(self, key: bytes, task: asyncio.Task[None]) -> None:
        job = self._stopping[key].pop(task)
        if not self._stopping[key]:
            del self._stopping[key]
            if key in self._ended:
                self._report(WorkReport(work=job.work, released=WorkReleased()))

    def _report(self, report: WorkReport) -> None:
        key = key_of(report.work)
        if not report.HasField("held"):
            self._ended.add(key)
        self._unsent[key] = report
        self.has_reports.set()
