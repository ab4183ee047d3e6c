"""A shard's channel: a log in object storage, with one object for each entry.

Entries are numbered from 1 without gaps, and the numbers serve as the channel's timestamps. Only one writer can create
an entry, so a writer that was replaced fails at its next append, whether or not it knows that it was replaced.
"""

import asyncio
from collections.abc import Iterator

from vector_db_rpc.node_pb2 import Entry

from .rows import Rows
from .storage import Storage


class Channel:
    """A cursor in a channel."""

    def __init__(self, storage: Storage, name: str, position: int) -> None:
        self._storage, self._name = storage, name
        # The last entry that was read or written.
        self.position = position

    async def check_storage(self) -> None:
        """Raises FileNotFoundError if the storage is not mounted, which would look like the end of the channel."""
        if self.position:
            await asyncio.to_thread(self._storage.get, self._key(self.position))

    def read_to_end(self) -> Iterator[tuple[int, Rows]]:
        """Yields the segment id and the rows of each further entry."""
        while True:
            try:
                entry = Entry.FromString(self._storage.get(self._key(self.position + 1)))
            except FileNotFoundError:
                return
            self.position += 1
            if entry.segment_id:
                yield entry.segment_id, Rows.decode(entry.rows)

    async def append(self, entry: Entry) -> None:
        """Raises FileExistsError if another writer has appended after this cursor."""
        await asyncio.to_thread(self._storage.create, self._key(self.position + 1), entry.SerializeToString())
        self.position += 1

    def _key(self, position: int) -> str:
        return f"channels/{self._name}/{position:012}"
