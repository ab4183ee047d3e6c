"""The single writer of a shard: appends inserts to the channel, and saves the channel into segments.

An insert is acknowledged once it is in the channel. Everything after the checkpoint is replayed at a takeover, so the
writer can die at any point. One task does all the steps in turn, so no row can arrive in a segment that is being
flushed. Any unexpected error fails the assignment, and the next writer recovers.
"""

import asyncio
import zlib
from collections import defaultdict
from typing import NoReturn

import numpy as np
from quorate.v1 import data_pb2 as data
from quorate.v1.common_pb2 import Page
from quorate.v1.root_pb2 import DescribePartitionRequest
from vector_db_rpc.node_pb2 import Entry

from quorate_worker import Coordinator, Job, Rejected

from .channel import Channel
from .errors import Invalid, Unavailable
from .rows import Rows
from .segments import Segments
from .storage import Storage

SAVE_INTERVAL_SECONDS = 1
# Quorate seals a segment at 512 MiB. Smaller ones give a small demo something to index, move and compact.
SEGMENT_ROWS = 16_384
SEGMENT_BINLOGS = 128
ROWS_PER_RESERVATION = 65_536


def checksums(rows: Rows) -> dict[int, int]:
    return {key: zlib.crc32(vector) for key, vector in zip(rows.ids.tolist(), rows.vectors, strict=True)}


class ShardWriter:
    def __init__(self, coordinator: Coordinator, storage: Storage, segments: Segments, job: Job) -> None:
        self._coordinator, self._segments, self._job = coordinator, segments, job
        self._collection_id, self._shard = job.work.collection_id, job.work.shard
        self._partition_id = 0
        self._channel = Channel(storage, job.assignment.channel.virtual_channel, 0)
        self._inserts: asyncio.Queue[tuple[Rows, asyncio.Future[None]]] = asyncio.Queue()
        # Rows that are only in the channel, by segment.
        self._unsaved: defaultdict[int, list[Rows]] = defaultdict(list)
        # The checksum of each row of the shard, by primary key.
        self._stored: dict[int, int] = {}
        self._stopped: asyncio.Future[None] = asyncio.Future()
        self.has_flushed = asyncio.Event()

    async def insert(self, rows: Rows) -> None:
        done: asyncio.Future[None] = asyncio.Future()
        self._inserts.put_nowait((rows, done))
        try:
            await asyncio.wait([done, self._stopped], return_when=asyncio.FIRST_COMPLETED)
            if not done.done():
                raise Unavailable("the data node has given up the channel")
            done.result()
        finally:
            done.cancel()

    async def run(self) -> NoReturn:
        try:
            await self._recover()
            held, has_sealed = None, False
            while True:
                # The generation rises when Quorate seals a segment.
                assignment = self._job.assignment
                if assignment.generation != held:
                    self._job.hold(assignment)
                if self._unsaved or has_sealed or assignment.generation != held:
                    await self._save()
                    has_sealed = await self._seal_and_flush()
                held = assignment.generation
                await self._serve_inserts(SAVE_INTERVAL_SECONDS)
        finally:
            self._stopped.set_result(None)

    async def _recover(self) -> None:
        # This also raises the request floor, so a save that an earlier writer in this process gave up cannot land later.
        await self._report()
        request = DescribePartitionRequest(collection=self._job.assignment.channel.collection, name="_default")
        self._partition_id = (await self._coordinator.read(lambda q: q.root.DescribePartition, request)).partition.id
        info = await self._segments.of_shard(self._shard)
        for segment in (*info.open, *info.flushed):
            self._stored |= await asyncio.to_thread(checksums, await self._segments.read(segment))
        # The previous writer may have died between saving a segment and moving the channel's checkpoint.
        saved_until = {segment.id: segment.checkpoint for segment in info.open}
        self._channel.position = info.channel.checkpoint.timestamp
        await self._channel.check_storage()
        self._job.progress()
        while True:
            for segment_id, rows in self._channel.read_to_end():
                if self._channel.position > saved_until.get(segment_id, 0):
                    self._buffer(segment_id, rows)
                self._job.progress()
                # Lets the session send that report.
                await asyncio.sleep(0)
            # The empty entry fences the previous writer. Checking with Quorate between the read and the append keeps a
            # writer that was replaced meanwhile from fencing its successor.
            await self._report()
            self._job.progress()
            try:
                return await self._channel.append(Entry())
            except FileExistsError:
                continue

    async def _serve_inserts(self, seconds: float) -> None:
        loop = asyncio.get_running_loop()
        until = loop.time() + seconds
        while loop.time() < until:
            try:
                async with asyncio.timeout_at(until):
                    rows, done = await self._inserts.get()
            except TimeoutError:
                return
            try:
                if not done.cancelled():
                    await self._append(self._without_stored(rows))
                if not done.cancelled():
                    done.set_result(None)
            except Invalid as error:
                done.set_exception(error)

    def _without_stored(self, rows: Rows) -> Rows:
        """Makes inserts idempotent. pymilvus retries them without a request id, so only the key identifies a row."""
        for key, checksum in checksums(rows).items():
            if self._stored.get(key, checksum) != checksum:
                raise Invalid(f"primary key {key} already has another vector")
        return rows[np.array([key not in self._stored for key in rows.ids.tolist()], dtype=np.bool_)]

    async def _append(self, rows: Rows) -> None:
        while len(rows):
            wanted = data.WantedRows(
                collection_id=self._collection_id,
                partition_id=self._partition_id,
                shard=self._shard,
                rows=min(len(rows), ROWS_PER_RESERVATION),
            )
            request = data.AssignSegmentRequest(wanted=[wanted])
            response = await self._coordinator.write(lambda q: q.data.AssignSegment, request)
            if not response.assigned:
                raise Unavailable("the collection was dropped")
            for assigned in response.assigned:
                part, rows = rows[: assigned.rows], rows[assigned.rows :]
                await self._channel.append(Entry(segment_id=assigned.segment_id, rows=part.encode()))
                self._buffer(assigned.segment_id, part)

    def _buffer(self, segment_id: int, rows: Rows) -> None:
        self._unsaved[segment_id].append(rows)
        self._stored |= checksums(rows)

    async def _save(self) -> None:
        """Moves the checkpoint to the end of the channel. A flushed segment thus has no rows after the checkpoint."""
        position = self._channel.position
        for segment_id, parts in self._unsaved.items():
            binlog = await self._segments.write(self._partition_id, segment_id, Rows.join(parts))
            await self._report(data.SavedSegment(segment_id=segment_id, checkpoint=position, binlogs=[binlog]))
        self._unsaved.clear()
        request = data.UpdateChannelCheckpointRequest(session_id=self._job.session_id, epoch=self._job.epoch)
        checkpoint = data.Checkpoint(timestamp=position)
        request.channels.add(collection_id=self._collection_id, shard=self._shard, checkpoint=checkpoint)
        await self._coordinator.write(lambda q: q.data.UpdateChannelCheckpoint, request)

    async def _seal_and_flush(self) -> bool:
        """Call this only after `_save`. Returns whether a sealed segment still has to be flushed."""
        request = data.GetRecoveryInfoRequest(collection_id=self._collection_id, shard=self._shard, page=Page(rows=1))
        waiting = False
        for segment in (await self._coordinator.read(lambda q: q.data.GetRecoveryInfo, request)).open:
            if segment.state != data.SEGMENT_STATE_GROWING:
                try:
                    await self._report(data.SavedSegment(segment_id=segment.id, state=data.SEGMENT_STATE_FLUSHED))
                    self.has_flushed.set()
                except Rejected as error:
                    if error.reason != "SEGMENT_ASSIGNED":
                        raise
                    waiting = True
            elif segment.rows >= SEGMENT_ROWS or len(segment.binlogs) >= SEGMENT_BINLOGS:
                await self._report(data.SavedSegment(segment_id=segment.id, state=data.SEGMENT_STATE_SEALED))
                waiting = True
        return waiting

    async def _report(self, *segments: data.SavedSegment) -> None:
        """Rejected unless this session still holds the channel."""
        request = data.SaveBinlogPathsRequest(
            session_id=self._job.session_id,
            epoch=self._job.epoch,
            collection_id=self._collection_id,
            shard=self._shard,
            segments=segments,
        )
        await self._coordinator.write(lambda q: q.data.SaveBinlogPaths, request)
