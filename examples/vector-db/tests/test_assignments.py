"""The rules of assignment.proto, in orders that a real cluster produces only rarely."""

import asyncio

from quorate.v1 import assignment_pb2 as pb

from quorate_worker.assignments import AssignmentTable

SHARD = pb.Work(kind=pb.WORK_KIND_QUERY_CHANNEL, collection_id=1)
OTHER = pb.Work(kind=pb.WORK_KIND_QUERY_CHANNEL, collection_id=2)


class Worker:
    def __init__(self):
        self.jobs = {}
        self.table = AssignmentTable({pb.WORK_KIND_QUERY_CHANNEL: self.hold}, session_id=1, epoch=1)

    async def hold(self, job):
        self.jobs[job.work.collection_id] = job
        try:
            while True:
                job.hold(await job.next_generation())
        finally:
            del self.jobs[job.work.collection_id]

    async def receive(self, *assignments, **update):
        self.table.apply(pb.Assignments(assignments=assignments, **update))
        # A handler starts in its task's second turn.
        for _ in range(2):
            await asyncio.sleep(0)

    def reports(self):
        batch = self.table.next_report()
        return batch and [report.WhichOneof("said") for report in batch.reports]


def test_an_ended_assignment_ignores_updates_until_its_own_acknowledgement():
    async def run():
        worker = Worker()
        await worker.receive(pb.Assignment(work=SHARD), revision=1)
        assert worker.reports() == ["held"]
        await worker.receive(pb.Assignment(work=SHARD, release=True), revision=2)
        assert worker.reports() is None
        worker.table.acknowledge(1)
        await worker.receive(pb.Assignment(work=SHARD), revision=3)
        assert not worker.jobs and worker.reports() == ["released"]
        worker.table.acknowledge(2)
        await worker.receive(pb.Assignment(work=SHARD), revision=4)
        assert worker.reports() == ["held"]

    asyncio.run(run())


def test_a_full_list_and_its_views_take_effect_at_the_revision():
    async def run():
        worker = Worker()
        growing = pb.ShardSegment(segment_id=5, place=pb.ShardSegment.PLACE_GROWING)
        first = pb.ShardView(shard=SHARD, anew=True, segments=[growing], last_segment_id=6)
        await worker.receive(pb.Assignment(work=SHARD), pb.Assignment(work=OTHER), shards=[first], revision=1)
        second = pb.ShardView(shard=SHARD, anew=True, last_segment_id=7)
        await worker.receive(pb.Assignment(work=SHARD), anew=True, shards=[second])
        assert list(worker.jobs) == [1, 2]
        assert [id_ for id_ in (5, 6, 7, 8) if worker.jobs[1].view.is_at_leader(id_)] == [5, 7, 8]
        await worker.receive(revision=2)
        assert list(worker.jobs) == [1]
        assert [id_ for id_ in (5, 6, 7, 8) if worker.jobs[1].view.is_at_leader(id_)] == [8]

    asyncio.run(run())


def test_an_unknown_kind_is_declined():
    async def run():
        worker = Worker()
        await worker.receive(pb.Assignment(work=pb.Work(kind=99)), revision=1)
        assert "does not take" in worker.table.next_report().reports[0].failed

    asyncio.run(run())


def test_a_slow_cleanup_delays_only_its_own_release_and_its_successor():
    async def run():
        started, cleaned = [], asyncio.Event()

        async def hold(job):
            started.append(job.work.collection_id)
            try:
                await asyncio.Future()
            finally:
                job.progress()
                await cleaned.wait()

        worker = Worker()
        worker.table = AssignmentTable({pb.WORK_KIND_QUERY_CHANNEL: hold}, session_id=1, epoch=1)
        await worker.receive(pb.Assignment(work=SHARD), revision=1)
        await worker.receive(pb.Assignment(work=SHARD, release=True), pb.Assignment(work=OTHER), revision=2)
        assert worker.table.take_progress() == [SHARD] and worker.table.take_progress() == []
        await worker.receive(gone=[OTHER], revision=3)
        await worker.receive(pb.Assignment(work=OTHER), revision=4)
        assert started == [1, 2] and worker.reports() is None
        cleaned.set()
        for _ in range(5):
            await asyncio.sleep(0)
        assert started == [1, 2, 2] and worker.reports() == ["released"]

    asyncio.run(run())
