"""The index node: builds the index of one segment for each task."""

import asyncio
import uuid

import grpc
from quorate.v1.assignment_pb2 import WORK_KIND_INDEX_TASK, BuiltIndex, WorkKind

from quorate_worker import Coordinator, Handler, Job

from . import indexes
from .segments import Segments
from .storage import Storage


def setup(coordinator: Coordinator, storage: Storage, server: grpc.aio.Server) -> dict[WorkKind.ValueType, Handler]:
    async def build_index(job: Job) -> BuiltIndex:
        segments = await Segments.open(coordinator, storage, job.work.collection_id, job.progress)
        (segment,) = await segments.describe([job.work.segment_id])
        rows = await segments.read(segment)
        # The build begins only once the storage has responded.
        job.hold(job.assignment)
        content = await asyncio.to_thread(indexes.build, job.assignment.index, rows.vectors, job.progress)
        # Each attempt has its own file, because a node that has lost the task may still be writing.
        path = f"index_files/{segment.collection_id}/{job.work.index_id}/{segment.id}/{uuid.uuid4().hex}"
        await asyncio.to_thread(storage.create, path, content)
        return BuiltIndex(files=[path], bytes=len(content))

    return {WORK_KIND_INDEX_TASK: build_index}
