"""What a stub's method returns: a `grpc.aio` call of any of the four kinds, on whichever attempt the leader accepts."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Generator
from dataclasses import dataclass
from typing import Any

from grpc import StatusCode, aio

from .errors import leader_changed, rpc_error
from .topology import Route


@dataclass
class Accepted:
    """An attempt that will not be resent."""

    call: Any
    route: Route
    # A response that was read to find that out.
    unread: list[Any]
    interrupted: bool = False

    def cancel_with_route(self) -> None:
        def interrupt() -> None:
            self.interrupted = self.call.cancel()

        route = self.route
        if route.ended.is_set():
            interrupt()
        elif not self.call.done():
            route.on_end.add(interrupt)
            self.call.add_done_callback(lambda _: route.on_end.discard(interrupt))


class Call(aio.Call):
    # In older gRPC versions, a closing channel searches all tasks for calls, and raises if one lacks this attribute.
    _channel = None

    def __init__(self, sending: Coroutine[None, None, Accepted], deadline: float | None) -> None:
        self._sending = asyncio.create_task(sending)
        self._deadline = deadline

    def __del__(self) -> None:
        # As in gRPC, a stream that the program drops is cancelled.
        if (accepted := self._accepted()) and not self._sending.get_loop().is_closed():
            accepted.call.cancel()

    def __await__(self) -> Generator[Any, None, Any]:
        return self._use(lambda call: call).__await__()

    async def __aiter__(self) -> AsyncIterator[Any]:
        while (response := await self.read()) is not aio.EOF:
            yield response

    async def read(self) -> Any:
        accepted = await self._sending
        response = accepted.unread.pop() if accepted.unread else await self._use(lambda call: call.read())
        accepted.route.connection.on_message()
        return response

    async def write(self, request: Any) -> None:
        await self._use(lambda call: call.write(request))

    async def done_writing(self) -> None:
        await self._use(lambda call: call.done_writing())

    async def wait_for_connection(self) -> None:
        await self._use(lambda call: call.wait_for_connection())

    async def initial_metadata(self) -> aio.Metadata:
        await asyncio.wait([self._sending])
        accepted = self._accepted()
        return await accepted.call.initial_metadata() if accepted else aio.Metadata()

    async def trailing_metadata(self) -> aio.Metadata:
        return (await self._status()).trailing_metadata()

    async def code(self) -> StatusCode:
        return (await self._status()).code()

    async def details(self) -> str:
        return (await self._status()).details() or ""

    def cancel(self) -> bool:
        accepted = self._accepted()
        return bool(accepted.call.cancel()) if accepted else self._sending.cancel()

    def cancelled(self) -> bool:
        accepted = self._accepted()
        return accepted.call.cancelled() and not accepted.interrupted if accepted else self._sending.cancelling() > 0

    def done(self) -> bool:
        accepted = self._accepted()
        return bool(accepted.call.done()) if accepted else self._sending.done()

    def time_remaining(self) -> float | None:
        return time_until(self._deadline)

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        def sent(_: object) -> None:
            if (accepted := self._accepted()) and not accepted.call.done():
                accepted.call.add_done_callback(lambda _: callback(self))
            else:
                callback(self)

        self._sending.add_done_callback(sent)

    def _accepted(self) -> Accepted | None:
        task = self._sending
        return task.result() if task.done() and not task.cancelled() and not task.exception() else None

    async def _use(self, use: Callable[[Any], Awaitable[Any]]) -> Any:
        accepted = await self._sending
        try:
            return await use(accepted.call)
        except (asyncio.CancelledError, asyncio.InvalidStateError):
            task = asyncio.current_task()
            if accepted.interrupted and task and not task.cancelling():
                raise leader_changed() from None
            raise

    async def _status(self) -> aio.AioRpcError:
        await asyncio.wait([self._sending])
        if self._sending.cancelled():
            return rpc_error(StatusCode.CANCELLED, "unknown", "the call was cancelled")
        if isinstance(error := self._sending.exception(), aio.AioRpcError):
            return error
        accepted = self._sending.result()
        call = accepted.call
        status = aio.AioRpcError(await call.code(), None, await call.trailing_metadata(), await call.details())
        return leader_changed() if accepted.interrupted else status


def time_until(deadline: float | None) -> float | None:
    return None if deadline is None else max(deadline - asyncio.get_running_loop().time(), 0)
