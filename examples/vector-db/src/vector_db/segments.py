"""Reads and writes segments: Parquet files in storage, and their records in Quorate."""

import asyncio
from collections.abc import Callable, Sequence

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from quorate.v1 import data_pb2 as data
from quorate.v1.common_pb2 import Page
from quorate.v1.id_pb2 import AllocIdRequest
from quorate.v1.root_pb2 import DescribeCollectionRequest

from quorate_worker import Coordinator

from .rows import Fields, Ids, Rows, Vectors
from .storage import Storage

SEGMENTS_PER_REQUEST = 256


def to_arrow(values: Ids | Vectors) -> pa.Array:
    """pyarrow's own conversions import pandas on first use, which stalls the worker and its keepalives."""
    return pa.Array.from_buffers(pa.from_numpy_dtype(values.dtype), values.size, [None, pa.py_buffer(values)])


class Segments:
    """The segments of one collection. Calls `progress` when it is opened, and for each file read or written."""

    def __init__(
        self,
        coordinator: Coordinator,
        storage: Storage,
        collection_id: int,
        fields: Fields,
        progress: Callable[[], None],
    ) -> None:
        self._coordinator, self._storage = coordinator, storage
        self._collection_id, self._fields, self._progress = collection_id, fields, progress

    @staticmethod
    async def open(
        coordinator: Coordinator, storage: Storage, collection_id: int, progress: Callable[[], None] = lambda: None
    ) -> Segments:
        request = DescribeCollectionRequest(collection_id=collection_id)
        collection = (await coordinator.read(lambda q: q.root.DescribeCollection, request)).collection
        progress()
        return Segments(coordinator, storage, collection_id, Fields.of(collection.schema), progress)

    async def describe(self, ids: Sequence[int]) -> list[data.Segment]:
        segments: list[data.Segment] = []
        for start in range(0, len(ids), SEGMENTS_PER_REQUEST):
            batch = ids[start : start + SEGMENTS_PER_REQUEST]
            request = data.GetSegmentInfoRequest(collection_id=self._collection_id, segment_ids=batch)
            segments += (await self._coordinator.read(lambda q: q.data.GetSegmentInfo, request)).segments
        return segments

    async def of_shard(self, shard: int) -> data.GetRecoveryInfoResponse:
        """The shard's checkpoint and all its segments."""
        previous = None
        while True:
            request = data.GetRecoveryInfoRequest(collection_id=self._collection_id, shard=shard, page=Page(rows=1000))
            info = page = await self._coordinator.read(lambda q: q.data.GetRecoveryInfo, request)
            while page.next_token:
                request.page.token = page.next_token
                page = await self._coordinator.read(lambda q: q.data.GetRecoveryInfo, request)
                info.flushed.extend(page.flushed)
            # A compaction between two pages can hide rows, so a listing of several pages must come out the same twice.
            if page is info or info.flushed == previous:
                return info
            previous = info.flushed

    async def read(self, segment: data.Segment) -> Rows:
        return await asyncio.to_thread(self._read, segment)

    async def write(self, partition_id: int, segment_id: int, rows: Rows) -> data.Binlog:
        """Writes one file for each field. The files are garbage until Quorate has recorded the binlog."""
        binlog = data.Binlog(id=await self.new_id(), kind=data.BINLOG_KIND_INSERT, rows=len(rows))
        vectors = pa.FixedSizeListArray.from_arrays(to_arrow(rows.vectors), self._fields.vector.dimension)
        for field, column in ((self._fields.key, to_arrow(rows.ids)), (self._fields.vector, vectors)):
            path = f"insert_log/{self._collection_id}/{partition_id}/{segment_id}/{field.id}/{binlog.id}"
            size = await asyncio.to_thread(self._write_file, path, pa.table({field.name: column}))
            binlog.files.add(field_id=field.id, bytes=size)
        return binlog

    async def new_id(self) -> int:
        return (await self._coordinator.read(lambda q: q.ids.AllocID, AllocIdRequest(count=1))).first

    def _read(self, segment: data.Segment) -> Rows:
        dimension = self._fields.vector.dimension
        parts = [Rows(np.empty(0, np.int64), np.empty((0, dimension), np.float32))]
        for binlog in segment.binlogs:
            columns = {file.field_id: self._read_file(file.path) for file in binlog.files}
            ids = np.asarray(np.from_dlpack(columns[self._fields.key.id]), np.int64)
            values = np.asarray(np.from_dlpack(columns[self._fields.vector.id].flatten()), np.float32)
            parts.append(Rows(ids, values.reshape(-1, dimension)))
        rows = Rows.join(parts)
        if len(rows) != segment.rows:
            raise ValueError(f"segment {segment.id} has {len(rows)} rows in its files instead of {segment.rows}")
        return rows

    def _read_file(self, path: str) -> pa.Array:
        file = pq.ParquetFile(pa.BufferReader(self._storage.get(path)), page_checksum_verification=True)
        self._progress()
        return file.read(use_threads=False).column(0).combine_chunks()

    def _write_file(self, path: str, table: pa.Table) -> int:
        buffer = pa.BufferOutputStream()
        pq.write_table(table, buffer, compression="none", use_dictionary=False, write_page_checksum=True)
        content = buffer.getvalue().to_pybytes()
        self._storage.create(path, content)
        self._progress()
        return len(content)
