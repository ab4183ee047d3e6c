"""Prints the owner of each key on the standard input."""

import asyncio
import sys

from quorate_worker import LeaderChannel, NoSuchItem, Pool


async def main(pool):
    async with LeaderChannel.from_env() as channel, Pool(channel, pool).routes() as routes:
        while key := (await asyncio.to_thread(sys.stdin.readline)).strip():
            try:
                owner = await routes.owner(key)
                print(owner.name, owner.token, flush=True)
            except NoSuchItem:
                print("missing", flush=True)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
