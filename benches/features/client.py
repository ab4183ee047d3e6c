"""The Python side of features.py, which describes the protocol: `client.py SEEDS`."""

import asyncio
import json
import sys
import time

# The linter's environment lacks the client.
from quorate_worker import Item, LeaderChannel, Pool, PoolWorker  # type: ignore[import-not-found, unused-ignore]


async def main() -> None:
    starts: asyncio.Queue[Item] = asyncio.Queue()
    running: dict[str, Item] = {}
    workers: dict[str, PoolWorker] = {}

    async def handler(item: Item) -> None:
        item.ready()
        starts.put_nowait(item)
        await asyncio.Future()

    async def run(step: str, pairs: dict[str, str]) -> dict[str, str]:
        match step:
            case "put":
                for key, value in pairs.items():
                    await pool.put(key, value.encode())
            case "delete":
                for key in pairs:
                    await pool.delete(key)
            case "put-all":
                await pool.put_all((key, value.encode(), 1) for key, value in pairs.items())
            case "list":
                return {item.key: item.payload.decode() for item in await pool.list()}
            case "join":
                for name in pairs:
                    workers[name] = PoolWorker(channel, "pool", name)
                    tasks.create_task(workers[name].run(handler))
            case "started":
                items = {(item := await starts.get()).key: item for _ in pairs}
                running.update(items)
                return {key: item.payload.decode() for key, item in items.items()}
            case "drain":
                for name in pairs:
                    workers[name].drain(3600)
            case "report":
                for key, value in pairs.items():
                    running[key].report(value.encode()[:256])
            case "routes":
                async with pool.routes() as routes:
                    return {key: (await routes.owner(key)).name for key in pairs}
        return {}

    async with LeaderChannel(sys.argv[1]) as channel, asyncio.TaskGroup() as tasks:
        pool = Pool(channel, "pool")
        while line := await asyncio.to_thread(sys.stdin.readline):
            request = json.loads(line)
            pairs = {pair["key"]: pair["value"] for pair in request["pairs"]}
            began = time.perf_counter()
            async with asyncio.timeout(180):
                found = [await run(step, pairs) for step in request["steps"]][-1]
            print(json.dumps([time.perf_counter() - began, found]), flush=True)
        sys.exit()


if __name__ == "__main__":
    asyncio.run(main())
