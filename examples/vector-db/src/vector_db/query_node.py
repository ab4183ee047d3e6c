"""The query node: serves flushed segments and leads shards."""

import asyncio
from typing import NoReturn

import grpc
from quorate.v1.assignment_pb2 import WORK_KIND_QUERY_CHANNEL, WORK_KIND_QUERY_SEGMENT, Work, WorkKind
from quorate.v1.index_pb2 import GetSegmentIndexesRequest
from vector_db_rpc import node_pb2
from vector_db_rpc.node_pb2_grpc import QueryNodeServicer, add_QueryNodeServicer_to_server

from quorate_worker import Coordinator, Handler, Job

from . import indexes
from .errors import Unavailable
from .hits import Hits
from .indexes import Searchable
from .peers import rpc
from .rows import Rows
from .segments import Segments
from .shard_leader import ShardLeader
from .storage import Storage


class QueryNode(QueryNodeServicer):
    def __init__(self, coordinator: Coordinator, storage: Storage) -> None:
        self._coordinator, self._storage = coordinator, storage
        # By replica and shard, and by replica and segment. A replica id also identifies the collection.
        self._shards: dict[tuple[int, int], ShardLeader] = {}
        self._segments: dict[tuple[int, int], Searchable] = {}

    @rpc
    async def SearchShard(self, request: node_pb2.SearchShardRequest) -> node_pb2.Hits:
        leader = self._shards.get((request.replica_id, request.shard))
        if leader is None:
            raise Unavailable(f"the query node does not lead shard {request.shard}")
        return (await leader.search(request.query)).encode()

    @rpc
    async def SearchSegments(self, request: node_pb2.SearchSegmentsRequest) -> node_pb2.Hits:
        # A missing segment is an error, never an empty result (rule 13 of assignment.proto).
        if missing := [id_ for id_ in request.segment_ids if (request.replica_id, id_) not in self._segments]:
            raise Unavailable(f"the query node does not have segments {missing}")
        segments = [self._segments[request.replica_id, id_] for id_ in request.segment_ids]
        parts = await asyncio.to_thread(lambda: [segment.search(request.query) for segment in segments])
        return Hits.merge(parts, request.query).encode()

    async def lead_shard(self, job: Job) -> NoReturn:
        key = job.work.replica_id, job.work.shard
        leader = ShardLeader(self._storage, job)
        await leader.load(await Segments.open(self._coordinator, self._storage, job.work.collection_id, job.progress))
        self._shards[key] = leader
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(leader.follow_channel())
                while True:
                    job.hold(await job.next_generation())
        finally:
            del self._shards[key]

    async def serve_segment(self, job: Job) -> NoReturn:
        key = job.work.replica_id, job.work.segment_id
        segments = await Segments.open(self._coordinator, self._storage, job.work.collection_id, job.progress)
        (segment,) = await segments.describe([job.work.segment_id])
        rows = await segments.read(segment)
        try:
            while True:
                # The generation rises when an index is built or dropped. The previous one serves until the swap.
                assignment = await job.next_generation()
                self._segments[key] = await self._with_index(job.work, rows)
                job.hold(assignment)
        finally:
            self._segments.pop(key, None)

    async def _with_index(self, work: Work, rows: Rows) -> Searchable:
        request = GetSegmentIndexesRequest(collection_id=work.collection_id, segment_id=work.segment_id)
        for built in (await self._coordinator.read(lambda q: q.segment_indexes.GetSegmentIndexes, request)).indexes:
            content = await asyncio.to_thread(self._storage.get, built.files[0])
            return Searchable(rows, await asyncio.to_thread(indexes.load, content), built.index.metric_type)
        return Searchable(rows)


def setup(coordinator: Coordinator, storage: Storage, server: grpc.aio.Server) -> dict[WorkKind.ValueType, Handler]:
    node = QueryNode(coordinator, storage)
    add_QueryNodeServicer_to_server(node, server)
    return {WORK_KIND_QUERY_CHANNEL: node.lead_shard, WORK_KIND_QUERY_SEGMENT: node.serve_segment}
