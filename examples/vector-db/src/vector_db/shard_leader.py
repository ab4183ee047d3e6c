"""The leader of a shard: searches the newest rows itself, and the other segments where the view places them."""

import asyncio
from collections import defaultdict
from typing import NoReturn

from quorate.v1.assignment_pb2 import ShardSegment
from vector_db_rpc.node_pb2 import Query, SearchSegmentsRequest

from quorate_worker import Job, View

from .channel import Channel
from .errors import Unavailable
from .hits import Hits
from .indexes import Searchable
from .peers import peer, response_of
from .rows import Rows
from .segments import Segments
from .storage import Storage

CONSUME_INTERVAL_SECONDS = 0.5


class ShardLeader:
    def __init__(self, storage: Storage, job: Job) -> None:
        self._job = job
        # Taken before the view, so that the checkpoint cannot have passed a segment that the view does not know.
        details = job.assignment.channel
        self._channel = Channel(storage, details.virtual_channel, details.checkpoint.timestamp)
        self._rows: dict[int, Rows] = {}
        # For each segment that was loaded from files, the channel position up to which they have its rows.
        self._loaded_until: dict[int, int] = {}

    async def load(self, segments: Segments) -> None:
        """Rule 11 of assignment.proto."""
        await self._channel.check_storage()
        await self._job.has_view.wait()
        view = self._job.view
        for segment in await segments.describe([id_ for id_ in view.segments if view.is_at_leader(id_)]):
            self._loaded_until[segment.id] = segment.checkpoint
            if segment.rows:
                self._rows[segment.id] = await segments.read(segment)
        self._consume(self._job.view)

    async def follow_channel(self) -> NoReturn:
        while True:
            await asyncio.sleep(CONSUME_INTERVAL_SECONDS)
            self._consume(self._job.view)

    async def search(self, query: Query) -> Hits:
        """Covers every row that was acknowledged before the call, or fails.

        An outdated view is safe: the rows of segments that it does not know are in the channel, and a node that no
        longer has a segment fails the search.
        """
        view = self._job.view
        self._consume(view)
        local = [Searchable(rows) for rows in self._rows.values()]
        remote: defaultdict[str, list[int]] = defaultdict(list)
        for segment in view.segments.values():
            if segment.place == ShardSegment.PLACE_NODE:
                remote[view.addresses[segment.worker_id]].append(segment.segment_id)
            elif not view.is_at_leader(segment.segment_id):
                raise Unavailable(f"no query node has loaded segment {segment.segment_id}")
        parts = await asyncio.gather(
            *(self._search_node(address, ids, query) for address, ids in remote.items()),
            *(asyncio.to_thread(segment.search, query) for segment in local),
        )
        return Hits.merge(parts, query)

    async def _search_node(self, address: str, segment_ids: list[int], query: Query) -> Hits:
        request = SearchSegmentsRequest(replica_id=self._job.work.replica_id, segment_ids=segment_ids, query=query)
        return Hits.decode(await response_of(peer(address).query.SearchSegments(request)))

    def _consume(self, view: View) -> None:
        """Reads the channel to its end, and keeps exactly the rows that the view places at the leader."""
        parts = defaultdict(list, {id_: [rows] for id_, rows in self._rows.items()})
        try:
            for segment_id, rows in self._channel.read_to_end():
                if self._channel.position > self._loaded_until.get(segment_id, 0):
                    parts[segment_id].append(rows)
        finally:
            # Also after an error, because the cursor has passed these rows.
            kept = {id_: rows for id_, rows in parts.items() if view.is_at_leader(id_)}
            self._rows = {id_: rows[0] if len(rows) == 1 else Rows.join(rows) for id_, rows in kept.items()}
