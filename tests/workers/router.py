"""Prints the owner of each key on the standard input."""

import asyncio
import sys

from quorate_worker import LeaderChannel, NoSuchItem, NotExecuted, Pool


async def try_replicas(routes, prefix):
    """Lets each owner under the prefix refuse one call, and returns their keys."""
    owners, tried = await routes.next_owners(prefix, []), []

    async def attempt(owner):
        tried.append(owner.key)
        if len(tried) < len(owners):
            raise NotExecuted

    await routes.call_any(prefix, attempt)
    tried.clear()
    await routes.call_any_idempotent(prefix, attempt, retry_on=OSError)
    return sorted(tried)


async def main(pool):
    async with LeaderChannel.from_env() as channel, Pool(channel, pool).routes() as routes:
        while key := (await asyncio.to_thread(sys.stdin.readline)).strip():
            if key.endswith("/"):
                print(*await try_replicas(routes, key), flush=True)
                continue
            try:
                owner = await routes.owner(key)
                print(owner.name, owner.token, flush=True)
            except NoSuchItem:
                print("missing", flush=True)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
