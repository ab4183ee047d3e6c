"""Changes and lists the items of a pool."""

import asyncio
import builtins
import contextlib
from collections.abc import AsyncIterator, Iterable, Iterator

from quorate.v1.common_pb2 import Page
from quorate.v1.pool_pb2 import (
    DeletePoolItemRequest,
    ItemTarget,
    ListPoolItemsRequest,
    ListPoolItemsResponse,
    PatchPoolItemRequest,
    PoolItem,
    PoolItemSpec,
    PutPoolItemRequest,
    PutPoolItemsRequest,
    SetPoolItemTargetRequest,
    SetPoolItemWeightRequest,
)
from quorate.v1.pool_pb2_grpc import PoolItemsStub, PoolsStub
from quorate.v1.pool_policy_pb2 import GetPoolPolicyRequest, PoolPolicy, SetPoolPolicyRequest
from quorate.v1.pool_policy_pb2_grpc import PoolPoliciesStub

from .channel import LeaderChannel
from .errors import Rejected
from .route_table import RouteTable
from .routes import Routes

BATCH_ITEMS_MAX, BATCH_BYTES_MAX = 256, 1 << 20


def batches(items: Iterable[tuple[str, bytes, int]]) -> Iterator[list[PoolItemSpec]]:
    batch: list[PoolItemSpec] = []
    total = 0
    for key, payload, weight in items:
        size = len(key.encode()) + len(payload)
        if len(batch) == BATCH_ITEMS_MAX or (batch and total + size > BATCH_BYTES_MAX):
            yield batch
            batch, total = [], 0
        batch.append(PoolItemSpec(key=key, payload=payload, weight=weight))
        total += size
    if batch:
        yield batch


def _millis(seconds: float | None) -> int | None:
    """Only zero becomes zero, which selects the default."""
    if seconds is None:
        return None
    if seconds < 0:
        raise ValueError(f"a duration must not be negative, but is {seconds}")
    return max(round(seconds * 1000), 1) if seconds else 0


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

    async def put_at(self, key: str, payload: bytes = b"", weight: int = 1, *, target: ItemTarget) -> None:
        """Like `put` and `set_target` in one step, so that a new item starts nowhere else."""
        request = PatchPoolItemRequest(pool=self._name, key=key, payload=payload, weight=weight, target=target)
        await self._channel._writes.send(lambda route: PoolItemsStub(route.channel).PatchPoolItem, request)

    async def set_target(self, key: str, target: ItemTarget) -> bool:
        """Sets where an item must run, and returns whether the item exists. Needs feature level 16.

        `ItemTarget(worker="w7")` names a worker, `ItemTarget(wait="no worker has 90 GB")` stops the item, and
        `ItemTarget()` lets the cluster choose. Later puts keep the target. The call does not wait for the item to move.
        """
        request = SetPoolItemTargetRequest(pool=self._name, key=key, target=target)
        response = await self._channel._writes.send(lambda to: PoolItemsStub(to.channel).SetPoolItemTarget, request)
        return response.found

    async def put_all(self, items: Iterable[tuple[str, bytes, int]]) -> None:
        """Puts each (key, payload, weight). Of two with one key, the later counts. Needs feature level 13.

        Up to 256 items with 1 MiB of keys and payloads are put together or not at all. More take several such batches,
        so some may have been put after an error. It is safe to call this again.
        """
        for batch in batches({item[0]: item for item in items}.values()):
            request = PutPoolItemsRequest(pool=self._name, items=batch)
            try:
                await self._channel._writes.send(lambda route: PoolItemsStub(route.channel).PutPoolItems, request)
            except Rejected as error:
                raise Rejected(error.reason, f"the batch that begins with item {batch[0].key!r}: {error}") from None

    async def set_weight(self, key: str, weight: int) -> bool:
        """Changes only an item's weight, and returns whether the item exists. Needs feature level 13."""
        request = SetPoolItemWeightRequest(pool=self._name, key=key, weight=weight)
        response = await self._channel._writes.send(lambda to: PoolItemsStub(to.channel).SetPoolItemWeight, request)
        return response.found

    async def delete(self, key: str) -> None:
        """Deletes an item, if it exists. It does not wait for the owner to stop."""
        request = DeletePoolItemRequest(pool=self._name, key=key)
        await self._channel._writes.send(lambda route: PoolsStub(route.channel).DeletePoolItem, request)

    async def set_policy(
        self,
        *,
        standbys: int | None = None,
        load_deadline: float | None = None,
        move_budget_percent: int | None = None,
        max_items_per_worker: int | None = None,
        restart_grace: float | None = None,
        set_aside_after_crashes: int | None = None,
        prepared_updates: bool | None = None,
    ) -> None:
        """Changes the given fields of the policy; 0 selects the default. Times are seconds.

        Needs feature level 13, or 14 for the last two.
        """
        policy = PoolPolicy(
            standbys=standbys,
            load_deadline_ms=_millis(load_deadline),
            move_budget_percent=move_budget_percent,
            max_items_per_worker=max_items_per_worker,
            restart_grace_ms=_millis(restart_grace),
            set_aside_after_crashes=set_aside_after_crashes,
            prepared_updates=prepared_updates,
        )
        request = SetPoolPolicyRequest(pool=self._name, policy=policy)
        await self._channel._on_leader(
            lambda route, headers: PoolPoliciesStub(route.channel).SetPoolPolicy(request, metadata=headers)
        )

    async def policy(self) -> PoolPolicy:
        """Returns the policy in effect."""
        request = GetPoolPolicyRequest(pool=self._name)
        response = await self._channel._on_leader(
            lambda route, headers: PoolPoliciesStub(route.channel).GetPoolPolicy(request, metadata=headers)
        )
        return response.policy

    async def get(self, key: str) -> PoolItem | None:
        """Returns an item with its state and owner."""
        page = await self._page(key, Page(rows=1))
        return next((item for item in page.items if item.key == key), None)

    async def list_with_deleted(self, prefix: str = "") -> builtins.list[PoolItem]:
        """Like `list`, and adds the deleted items whose handlers have not ended."""
        return await self._list(prefix, with_deleted=True)

    async def _list(self, prefix: str, with_deleted: bool) -> builtins.list[PoolItem]:
        page = await self._page(prefix, Page(), with_deleted)
        items = [*page.items]
        while page.next_token:
            page = await self._page(prefix, Page(token=page.next_token), with_deleted)
            items += page.items
        return items

    async def list(self, prefix: str = "") -> builtins.list[PoolItem]:
        """Returns the items whose keys start with `prefix`, by key. It reads pages, so the result is no snapshot."""
        return await self._list(prefix, with_deleted=False)

    @contextlib.asynccontextmanager
    async def routes(self) -> AsyncIterator[Routes]:
        """Loads the routing table, with every change made before this call, and updates it until the block ends."""
        table = RouteTable(self._channel._topology, self._channel._token, self._name)
        try:
            await table.wait(lambda: table.position)
            yield Routes(table, self.get)
        finally:
            table.task.cancel()
            await asyncio.wait([table.task])

    async def _page(self, prefix: str, page: Page, with_deleted: bool = False) -> ListPoolItemsResponse:
        request = ListPoolItemsRequest(pool=self._name, prefix=prefix, page=page, include_deleted=with_deleted)
        return await self._channel._on_leader(
            lambda route, headers: PoolsStub(route.channel).ListPoolItems(request, metadata=headers)
        )
