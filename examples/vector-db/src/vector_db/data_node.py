"""The data node: writes the shards whose channels it holds, and compacts their small segments."""

import asyncio
import logging
from typing import NoReturn

import grpc
from quorate.v1.assignment_pb2 import WORK_KIND_DATA_CHANNEL, WorkKind
from quorate.v1.data_pb2 import SEGMENT_STATE_FLUSHED, CompleteCompactionRequest, Segment
from vector_db_rpc.node_pb2 import InsertRequest, InsertResponse
from vector_db_rpc.node_pb2_grpc import DataNodeServicer, add_DataNodeServicer_to_server

from quorate_worker import Coordinator, Handler, Job, Rejected

from .errors import Unavailable
from .peers import rpc
from .rows import Rows
from .segments import Segments
from .shard_writer import SEGMENT_ROWS, ShardWriter
from .storage import Storage

log = logging.getLogger(__name__)
COMPACTION_INPUTS = 3


def is_small(segment: Segment) -> bool:
    """Whether a compaction may take this segment. The garbage collector relies on this and on `COMPACTION_INPUTS`."""
    return segment.state == SEGMENT_STATE_FLUSHED and segment.rows < SEGMENT_ROWS / 2


class DataNode(DataNodeServicer):
    def __init__(self, coordinator: Coordinator, storage: Storage) -> None:
        self._coordinator, self._storage = coordinator, storage
        self._writers: dict[tuple[int, int], ShardWriter] = {}

    @rpc
    async def Insert(self, request: InsertRequest) -> InsertResponse:
        writer = self._writers.get((request.collection_id, request.shard))
        if writer is None:
            raise Unavailable(f"the data node does not hold shard {request.shard}")
        await writer.insert(Rows.decode(request.rows))
        return InsertResponse()

    async def write_shard(self, job: Job) -> NoReturn:
        segments = await Segments.open(self._coordinator, self._storage, job.work.collection_id, job.progress)
        key = job.work.collection_id, job.work.shard
        writer = self._writers[key] = ShardWriter(self._coordinator, self._storage, segments, job)
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(writer.run())
                while True:
                    await self._compact_small_segments(segments, job.work.shard)
                    await writer.has_flushed.wait()
                    writer.has_flushed.clear()
        finally:
            del self._writers[key]

    async def _compact_small_segments(self, segments: Segments, shard: int) -> None:
        """Quorate records compactions but does not plan them."""
        while True:
            small = [segment for segment in (await segments.of_shard(shard)).flushed if is_small(segment)]
            if len(small) < COMPACTION_INPUTS:
                return
            try:
                await self._compact(segments, sorted(small, key=lambda segment: segment.rows)[:COMPACTION_INPUTS])
            except Rejected as error:
                # The previous holder of the channel may have compacted an input first.
                if error.reason != "SEGMENT_CHANGED":
                    raise

    async def _compact(self, segments: Segments, inputs: list[Segment]) -> None:
        rows = Rows.join([await segments.read(segment) for segment in inputs])
        output_id = await segments.new_id()
        request = CompleteCompactionRequest(collection_id=inputs[0].collection_id)
        for segment in inputs:
            request.inputs.add(segment_id=segment.id, version=segment.version)
        binlog = await segments.write(inputs[0].partition_id, output_id, rows)
        request.outputs.add(segment_id=output_id, binlogs=[binlog])
        await self._coordinator.write(lambda q: q.data.CompleteCompaction, request)
        log.info("compacted %s into %d", [segment.id for segment in inputs], output_id)


def setup(coordinator: Coordinator, storage: Storage, server: grpc.aio.Server) -> dict[WorkKind.ValueType, Handler]:
    node = DataNode(coordinator, storage)
    add_DataNodeServicer_to_server(node, server)
    return {WORK_KIND_DATA_CHANNEL: node.write_shard}
