"""Sends inserts and searches to the workers that hold each shard."""

import asyncio
import random
from collections.abc import Awaitable, Callable

from quorate.v1.catalog_pb2 import Collection
from quorate.v1.data_pb2 import Channel, ListChannelsRequest
from quorate.v1.query_pb2 import GetShardLeadersRequest, ShardLeaders
from vector_db_rpc.node_pb2 import InsertRequest, Query, SearchShardRequest

from quorate_worker import Coordinator

from .errors import Unavailable
from .hits import Hits
from .peers import peer, response_of
from .rows import Rows

RETRY_SECONDS = 30
RETRY_PAUSE_SECONDS = 0.05
FIRST_ATTEMPT_SECONDS = 2.0


async def with_retries[Result](attempt: Callable[[], Awaitable[Result]]) -> Result:
    """Waits out a takeover. The timeout gets an attempt away from a frozen worker, and grows for slow requests."""
    loop = asyncio.get_running_loop()
    give_up, timeout = loop.time() + RETRY_SECONDS, FIRST_ATTEMPT_SECONDS
    while True:
        try:
            async with asyncio.timeout(timeout):
                return await attempt()
        except TimeoutError:
            timeout *= 2
            if loop.time() > give_up:
                raise Unavailable("a worker or the coordinator does not respond") from None
        except Unavailable:
            if loop.time() > give_up:
                raise
            await asyncio.sleep(RETRY_PAUSE_SECONDS)


async def insert(coordinator: Coordinator, collection: Collection, rows: Rows) -> None:
    """A key always goes to the same shard, whose writer skips the rows that it already has."""

    async def insert_into(channel: Channel) -> None:
        part = rows[rows.ids % len(collection.shards) == channel.shard]
        if not len(part):
            return
        if not channel.worker_address:
            raise Unavailable(f"shard {channel.shard} has no data node")
        request = InsertRequest(collection_id=collection.id, shard=channel.shard, rows=part.encode())
        await response_of(peer(channel.worker_address).data.Insert(request))

    listing = await coordinator.read(lambda q: q.data.ListChannels, ListChannelsRequest(collection_id=collection.id))
    if len(listing.channels) != len(collection.shards):
        raise Unavailable("the collection was dropped")
    await asyncio.gather(*map(insert_into, listing.channels))


async def search(coordinator: Coordinator, collection: Collection, query: Query) -> Hits:
    """Fails unless every shard responds."""

    async def search_shard(number: int, shard: ShardLeaders) -> Hits:
        if not shard.leaders:
            raise Unavailable(f"shard {number} has no query node")
        leader = random.choice(shard.leaders)
        request = SearchShardRequest(replica_id=leader.replica_id, shard=number, query=query)
        return Hits.decode(await response_of(peer(leader.node.address).query.SearchShard(request)))

    request = GetShardLeadersRequest(collection=collection.name)
    shards = (await coordinator.read(lambda q: q.query.GetShardLeaders, request)).shards
    if [shard.channel for shard in shards] != [shard.virtual_channel for shard in collection.shards]:
        raise Unavailable("another collection has taken this name")
    return Hits.merge(await asyncio.gather(*(search_shard(*shard) for shard in enumerate(shards))), query)
