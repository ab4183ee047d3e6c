"""A pool with one worker, on which one item runs and one fails, while 100,000 wait. `fleet.py TEXT` puts TEXT into every name."""

import asyncio
import sys

from quorate_worker import ItemTarget, LeaderChannel, Pool, PoolWorker

TEXT = sys.argv[1]


async def handle(item):
    if item.payload == b"private bad":
        raise ValueError(f"cannot read {TEXT}")
    item.ready()
    await asyncio.Event().wait()


async def main():
    async with LeaderChannel.from_env() as channel:
        pool = Pool(channel, f"models{TEXT}")
        await pool.put_all([("broken", b"private bad", 1), (f"good{TEXT}", b"private", 1), ("huge", b"private", 1)])
        await pool.set_target("huge", ItemTarget(wait=f"no worker has {TEXT}"))
        await Pool(channel, "backlog").put_all((f"job-{number:06}", b"", 1) for number in range(100_000))
        await PoolWorker(channel, f"models{TEXT}", f"gpu{TEXT}", labels={"kind": TEXT}).run(handle)


asyncio.run(main())
