"""Changes and lists the items of a pool."""

import asyncio
from collections.abc import Iterable

from quorate.v1.common_pb2 import Page
from quorate.v1.pool_pb2 import (
    DeletePoolItemRequest,
    ListPoolItemsRequest,
    ListPoolItemsResponse,
    PoolItem,
    PutPoolItemRequest,
)
from quorate.v1.pool_pb2_grpc import PoolsStub

from .channel import LeaderChannel
from .errors import Rejected

PUTS_IN_FLIGHT = 64


class Pool:
    """A named set of work items. A put or delete is applied at most once, also across a failover.

    Calls wait for as long as there is no leader; bound them with `asyncio.timeout`. They raise `Rejected` if no retry
    can help.
    """

    def __init__(self, channel: LeaderChannel, name: str) -> None:
        self._channel, self._name = channel, name

    async def put(self, key: str, payload: bytes = b"", weight: int = 1) -> None:
        """Creates or replaces an item. A new payload restarts the item with a new token; a new weight does not."""
        request = PutPoolItemRequest(pool=self._name, key=key, payload=payload, weight=weight)
        await self._channel._writes.send(lambda route: PoolsStub(route.channel).PutPoolItem, request)

    async def put_all(self, items: Iterable[tuple[str, bytes, int]]) -> None:
        """Puts each (key, payload, weight), many at a time. Of two with one key, the later counts.

        This is not atomic: after an error, any of the items may have been put. It is safe to call it again.
        """
        remaining = iter({item[0]: item for item in items}.values())

        async def put_remaining() -> None:
            for key, payload, weight in remaining:
                try:
                    await self.put(key, payload, weight)
                except Rejected as error:
                    raise Rejected(error.reason, f"item {key!r}: {error}") from None

        try:
            async with asyncio.TaskGroup() as group:
                for _ in range(PUTS_IN_FLIGHT):
                    group.create_task(put_remaining())
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None

    async def delete(self, key: str) -> None:
        """Deletes an item, if it exists. It does not wait for the owner to stop."""
        request = DeletePoolItemRequest(pool=self._name, key=key)
        await self._channel._writes.send(lambda route: PoolsStub(route.channel).DeletePoolItem, request)

    async def get(self, key: str) -> PoolItem | None:
        """Returns an item with its state and owner."""
        page = await self._page(key, Page(rows=1))
        return next((item for item in page.items if item.key == key), None)

    async def list(self, prefix: str = "") -> list[PoolItem]:
        """Returns the items whose keys start with `prefix`, by key. It reads pages, so the result is no snapshot."""
        page = await self._page(prefix, Page())
        items = [*page.items]
        while page.next_token:
            page = await self._page(prefix, Page(token=page.next_token))
            items += page.items
        return items

    async def _page(self, prefix: str, page: Page) -> ListPoolItemsResponse:
        request = ListPoolItemsRequest(pool=self._name, prefix=prefix, page=page)
        return await self._channel._on_leader(
            lambda route, headers: PoolsStub(route.channel).ListPoolItems(request, metadata=headers)
        )
