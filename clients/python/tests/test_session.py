"""The deadline of a vector database's data node."""

import asyncio

import pytest
from fake_cluster import Fake
from quorate.v1.assignment_pb2 import WORK_KIND_DATA_CHANNEL, Assignment, Assignments, Work
from quorate.v1.session_pb2 import WORKER_KIND_DATA_NODE, WORKER_KIND_QUERY_NODE, AttachResponse, Worker

from quorate_worker import Coordinator, Session
from quorate_worker.assignments import AssignmentTable

TTL = 3


async def open_session(arrival):
    opened = AttachResponse()
    opened.opened.session_id = opened.opened.epoch = 1
    listed = Assignments(anew=True, revision=1, assignments=[Assignment(work=Work(kind=WORK_KIND_DATA_CHANNEL))])
    for response in (opened, AttachResponse(assignments=listed)):
        await arrival.context.write(response.SerializeToString())


def test_a_data_node_stops_without_renewals_and_starts_again_in_the_same_session():
    async def run():
        fake, events = Fake(), asyncio.Queue()

        async def handler(job):
            events.put_nowait("start")
            try:
                await asyncio.Future()
            finally:
                events.put_nowait("stop")

        for server in fake.servers.values():
            await server.start()
        async with asyncio.timeout(60), Coordinator([fake.addresses[3]]) as coordinator:
            session = Session(coordinator, Worker(kind=WORKER_KIND_DATA_NODE), {WORK_KIND_DATA_CHANNEL: handler}, TTL)
            running = asyncio.create_task(session.run())
            first = await fake.at(1)
            await open_session(first)
            assert [await events.get(), await events.get()] == ["start", "stop"]
            late = AttachResponse()
            late.kept_alive.SetInParent()
            await first.context.write(late.SerializeToString())
            await open_session(await fake.at(1))
            assert await events.get() == "start"
            running.cancel()
            await asyncio.wait([running])
        for server in fake.servers.values():
            await server.stop(None)

    asyncio.run(run())


def test_an_assignment_that_fails_at_once_is_reported():
    async def run():
        table = AssignmentTable({}, session_id=1, epoch=1)
        table.apply(Assignments(assignments=[Assignment(work=Work(kind=WORK_KIND_DATA_CHANNEL))]))
        await asyncio.wait_for(table.has_reports.wait(), 60)
        assert "does not take this kind" in table.next_report().reports[0].failed

    asyncio.run(run())


@pytest.mark.parametrize(("kind", "allow_overlap"), [(WORKER_KIND_QUERY_NODE, False), (WORKER_KIND_DATA_NODE, True)])
def test_other_workers_keep_no_deadline(kind, allow_overlap):
    async def run():
        session = Session(None, Worker(kind=kind), {}, TTL, allow_overlap=allow_overlap)
        session._extend_deadline(asyncio.get_running_loop().time() - TTL)
        assert not session._deadline and not session._is_overdue

    asyncio.run(run())
