"""The routing table of a pool. See docs/build/pools.md."""

import asyncio
import contextlib
import random
import time
from collections.abc import Awaitable, Callable, Iterable

from .errors import Rejected
from .route_table import Owner, RouteTable

# How long a failed call waits for another owner before it gets the same one again.
SAME_OWNER_PAUSE_SECONDS = 0.1


class NoSuchItem(LookupError):
    """The item whose owner was requested is not in the pool."""


class NotExecuted(Exception):
    """Lets `Routes.call` repeat an attempt. Raise it if the connect failed, or the worker rejected the item."""


class OwnerChanged(Exception):
    """The item moved or was deleted before its owner responded. The request may have been executed."""


type Errors = type[Exception] | tuple[type[Exception], ...]


def _with_not_executed(errors: Errors) -> Errors:
    return (NotExecuted, *errors) if isinstance(errors, tuple) else (NotExecuted, errors)


class Routes:
    """The ready owners of a pool's items, in local memory. `Pool.routes` creates it.

    It follows the cluster in the background, never goes back, and keeps its last state while the cluster is down.
    Bound each wait with `asyncio.timeout`. A wait raises `NoSuchItem` if the item does not exist.
    """

    def __init__(self, table: RouteTable, get_item: Callable[[str], Awaitable[object]]) -> None:
        self._table, self._get_item = table, get_item

    async def call[Result](self, key: str, attempt: Callable[[Owner], Awaitable[Result]]) -> Result:
        """Runs `attempt` with the item's owner, so that the request is executed at most once.

        It waits while there is no ready owner, and repeats only an attempt that raises `NotExecuted`. Once a later
        owner is ready or the item is deleted, it cancels the attempt and raises `OwnerChanged`.
        """
        if finished := await self._repeat(key, attempt, NotExecuted):
            return finished.result()
        raise OwnerChanged(f"the item {key!r} moved or was deleted before its owner responded")

    async def call_idempotent[Result](
        self,
        key: str,
        attempt: Callable[[Owner], Awaitable[Result]],
        *,
        retry_on: Errors,
    ) -> Result:
        """Like `call`, for a request that is safe to execute twice.

        It repeats an attempt that raises `NotExecuted` or one of `retry_on`, or that it has cancelled.
        """
        while True:
            if finished := await self._repeat(key, attempt, _with_not_executed(retry_on)):
                return finished.result()

    async def call_any[Result](self, prefix: str, attempt: Callable[[Owner], Awaitable[Result]]) -> Result:
        """Like `call`, with the owner of any item whose key starts with `prefix`, such as the replicas of a model.

        It chooses at random, and takes another after an attempt that raises `NotExecuted`. It waits while none is
        ready. An attempt runs on when its item moves or is deleted, so that a worker can finish its requests.
        """
        return await self._repeat_any(prefix, attempt, NotExecuted)

    async def call_any_idempotent[Result](
        self,
        prefix: str,
        attempt: Callable[[Owner], Awaitable[Result]],
        *,
        retry_on: Errors,
    ) -> Result:
        """Like `call_any`, for a request that is safe to execute twice.

        It takes another owner after an attempt that raises `NotExecuted` or one of `retry_on`. It cancels and repeats
        an attempt whose owner is no longer ready, if another one is.
        """

        async def attempt_while_ready(owner: Owner) -> asyncio.Future[Result] | None:
            def is_obsolete() -> bool:
                return self.get(owner.key) != owner and bool(self.owners(prefix))

            if finished := await self._run_until(is_obsolete, attempt(owner)):
                finished.result()
            return finished

        while True:
            if finished := await self._repeat_any(prefix, attempt_while_ready, _with_not_executed(retry_on)):
                return finished.result()

    def owners(self, prefix: str) -> list[Owner]:
        """The ready owners of the items whose keys start with `prefix`, by key, without waiting."""
        return self._table.ready_under(prefix)

    async def next_owners(self, prefix: str, known: Iterable[Owner]) -> list[Owner]:
        """Waits until `owners` differs from `known`, and returns it."""
        owners = set(known)
        await self._table.wait(lambda: set(self.owners(prefix)) != owners)
        return self.owners(prefix)

    def get(self, key: str) -> Owner | None:
        """The item's ready owner, without waiting. An item has none while it moves."""
        return self._table.items.get(key)

    async def owner(self, key: str) -> Owner:
        """Waits until the item has a ready owner."""
        while True:
            await self._table.wait(lambda: self.get(key) or key not in self._table.items)
            if owner := self.get(key):
                return owner
            if finished := await self._run_until(lambda: key in self._table.items, self._confirm_missing(key)):
                finished.result()
                raise NoSuchItem(f"the pool has no item {key!r}")

    async def next_owner(self, failed: Owner) -> Owner:
        """The owner to try after a failed call: a later one as soon as it is ready, or the same one after 100 ms."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(SAME_OWNER_PAUSE_SECONDS):
                await self._table.wait(lambda: self._table.token(failed.key) != failed.token)
        return await self.owner(failed.key)

    def staleness(self) -> float:
        """The seconds since a replica last confirmed that the table is current. Normally at most one."""
        return time.monotonic() - self._table.current_at

    async def _repeat[Result](
        self,
        key: str,
        attempt: Callable[[Owner], Awaitable[Result]],
        retry_on: Errors,
    ) -> asyncio.Future[Result] | None:
        """Returns the successful attempt, or None if one was cancelled because its owner is obsolete."""
        owner = await self.owner(key)

        def is_obsolete() -> bool:
            return self._table.token(key) > owner.token or key not in self._table.items

        while True:
            try:
                if finished := await self._run_until(is_obsolete, attempt(owner)):
                    finished.result()
                return finished
            except retry_on:
                # In here, so that the traceback of a timeout shows the failure.
                owner = await self.next_owner(owner)

    async def _repeat_any[Result](
        self,
        prefix: str,
        attempt: Callable[[Owner], Awaitable[Result]],
        retry_on: Errors,
    ) -> Result:
        failed: set[Owner] = set()
        owner = await self._choose(prefix, failed)
        while True:
            try:
                return await attempt(owner)
            except retry_on:
                failed.add(owner)
                # In here, so that the traceback of a timeout shows the failure.
                owner = await self._choose(prefix, failed)

    async def _choose(self, prefix: str, failed: set[Owner]) -> Owner:
        """An owner that has failed is chosen again only after a pause in which no other has become ready."""

        def untried() -> list[Owner]:
            return [owner for owner in self.owners(prefix) if owner not in failed]

        if failed:
            try:
                async with asyncio.timeout(SAME_OWNER_PAUSE_SECONDS):
                    await self._table.wait(untried)
            except TimeoutError:
                failed.clear()
        await self._table.wait(untried)
        return random.choice(untried())

    async def _confirm_missing(self, key: str) -> None:
        """Only the leader can tell a missing item from one that was just put."""
        try:
            while await self._get_item(key):
                await asyncio.sleep(1)
        except Rejected as error:
            if error.reason != "INVALID_ARGUMENT":
                raise

    async def _run_until[Result](
        self, condition: Callable[[], bool], work: Awaitable[Result]
    ) -> asyncio.Future[Result] | None:
        """Returns the finished work, or None if it was cancelled because the table met the condition."""
        working, waiting = asyncio.ensure_future(work), asyncio.create_task(self._table.wait(condition))
        try:
            done, _ = await asyncio.wait([working, waiting], return_when=asyncio.FIRST_COMPLETED)
        finally:
            working.cancel()
            waiting.cancel()
            await asyncio.gather(working, waiting, return_exceptions=True)
        return working if working in done else None
