"""The garbage collector: deletes the files that Quorate does not refer to, and never will.

It scans the storage, because Quorate's `Garbage` service cannot know the files of a worker that died before its report.
A file's age proves nothing, since its writer may be frozen. So the collector lists the files first, and then concludes
from Quorate's state that no report of them can succeed any more. Any number of collectors can run at once.
"""

import asyncio
import contextlib
import logging
import re
from collections import Counter, defaultdict
from typing import NoReturn

from quorate.v1 import data_pb2 as data
from quorate.v1.cluster_pb2 import StatusRequest
from quorate.v1.common_pb2 import Page
from quorate.v1.index_pb2 import GetSegmentIndexesRequest, ListIndexesRequest
from quorate.v1.query_pb2 import GetReplicasRequest, ListLoadedSegmentsRequest
from quorate.v1.root_pb2 import DescribeCollectionRequest

from quorate_worker import Coordinator, Rejected

from .data_node import COMPACTION_INPUTS, is_small
from .segments import Segments
from .storage import Storage

log = logging.getLogger(__name__)
BINLOG = re.compile(r"insert_log/(?P<collection>\d+)/\d+/(?P<segment>\d+)/\d+/\d+")
INDEX = re.compile(r"index_files/(?P<collection>\d+)/(?P<index>\d+)/(?P<segment>\d+)/\w+")
ENTRY = re.compile(r"channels/[^/]+_(?P<collection>\d+)v\d+/\d+")
OWNER_KEY = "cluster_id"
UPLOAD_SECONDS = 3600


class Collector:
    def __init__(self, coordinator: Coordinator, storage: Storage) -> None:
        self._coordinator, self._storage = coordinator, storage

    async def run(self, interval: float) -> NoReturn:
        """Deletes a file when it is found for the second time, so that reads in progress can finish."""
        previous: set[str] = set()
        while True:
            try:
                garbage = await self.find_garbage()
                for key in garbage & previous:
                    await asyncio.to_thread(self._storage.delete, key)
                previous = garbage
            except Exception:
                log.exception("could not collect garbage")
            await asyncio.sleep(interval)

    async def find_garbage(self) -> set[str]:
        await self._check_owner()
        keys = await asyncio.to_thread(self._storage.keys)
        # Deleting an upload that is still in progress makes it fail, and loses nothing.
        garbage = await asyncio.to_thread(self._storage.uploads_older_than, UPLOAD_SECONDS)
        files = defaultdict(list)
        for key in keys:
            if file := BINLOG.fullmatch(key) or INDEX.fullmatch(key) or ENTRY.fullmatch(key):
                files[int(file["collection"])].append(file)
        for collection_id, of_collection in files.items():
            name = await self._name(collection_id)
            if name is None:
                garbage.update(file.string for file in of_collection)
                continue
            unused = await self._unused(collection_id, name, of_collection)
            # Some calls take the name, which may have passed to another collection.
            if await self._name(collection_id) == name:
                garbage |= unused
        await self._check_owner()
        return garbage

    async def _check_owner(self) -> None:
        """To another cluster, or to one that was restored from an old backup, live files look like garbage."""
        cluster_id = (await self._coordinator.read(lambda q: q.cluster.Status, StatusRequest())).topology.cluster_id
        if not cluster_id:
            raise RuntimeError("the cluster has not formed yet")
        with contextlib.suppress(FileExistsError):
            await asyncio.to_thread(self._storage.create, OWNER_KEY, cluster_id)
        if await asyncio.to_thread(self._storage.get, OWNER_KEY) != cluster_id:
            raise RuntimeError(f"the storage belongs to another cluster; to adopt it, delete its file {OWNER_KEY}")

    async def _name(self, collection_id: int) -> str | None:
        request = DescribeCollectionRequest(collection_id=collection_id)
        try:
            return (await self._coordinator.read(lambda q: q.root.DescribeCollection, request)).collection.name
        except Rejected as error:
            if error.reason != "COLLECTION_NOT_FOUND":
                raise
            return None

    async def _unused(self, collection_id: int, name: str, files: list[re.Match[str]]) -> set[str]:
        # A compaction writes its output before Quorate knows the segment, and can complete while its inputs exist.
        # The second listing has the output of every compaction whose inputs the first one missed.
        small = Counter(each.shard for each in await self._segments(collection_id) if is_small(each))
        may_compact = any(count >= COMPACTION_INPUTS for count in small.values())
        states = {each.id: each.state for each in await self._segments(collection_id)}
        flushed = [id_ for id_, state in states.items() if state == data.SEGMENT_STATE_FLUSHED]
        described = await (await Segments.open(self._coordinator, self._storage, collection_id)).describe(flushed)
        recorded = {file.path for each in described for binlog in each.binlogs for file in binlog.files}
        # Query nodes serve a compaction's inputs until its output is loaded.
        loaded = await self._loaded(name)
        request = ListIndexesRequest(collection=name)
        indexes = {each.id for each in (await self._coordinator.read(lambda q: q.index.ListIndexes, request)).indexes}

        async def is_unused(file: re.Match[str]) -> bool:
            segment_id = int(file["segment"])
            if segment_id not in states:
                return not may_compact
            if states[segment_id] == data.SEGMENT_STATE_DROPPED:
                return segment_id not in loaded
            if file.re is BINLOG:
                return states[segment_id] == data.SEGMENT_STATE_FLUSHED and file.string not in recorded
            if int(file["index"]) not in indexes:
                return True
            request = GetSegmentIndexesRequest(collection_id=collection_id, segment_id=segment_id)
            built = (await self._coordinator.read(lambda q: q.segment_indexes.GetSegmentIndexes, request)).indexes
            return any(each.index.id == int(file["index"]) and file.string not in each.files for each in built)

        # A channel's entries stay, because they fence its earlier writers.
        return {file.string for file in files if file.re is not ENTRY and await is_unused(file)}

    async def _segments(self, collection_id: int) -> list[data.Segment]:
        request = data.ListSegmentsRequest(collection_id=collection_id, page=Page(rows=1000))
        segments: list[data.Segment] = []
        while True:
            page = await self._coordinator.read(lambda q: q.data.ListSegments, request)
            segments += page.segments
            if not page.next_token:
                return segments
            request.page.token = page.next_token

    async def _loaded(self, name: str) -> set[int]:
        try:
            response = await self._coordinator.read(lambda q: q.query.GetReplicas, GetReplicasRequest(collection=name))
        except Rejected as error:
            if error.reason != "COLLECTION_NOT_LOADED":
                raise
            return set()
        loaded: set[int] = set()
        for replica in response.replicas:
            request = ListLoadedSegmentsRequest(collection=name, replica_id=replica.replica_id, page=Page(rows=1000))
            while True:
                page = await self._coordinator.read(lambda q: q.query.ListLoadedSegments, request)
                loaded.update(segment.segment_id for segment in page.segments)
                if not page.next_token:
                    break
                request.page.token = page.next_token
        return loaded
