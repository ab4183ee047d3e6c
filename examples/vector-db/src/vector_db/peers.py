"""Calls between workers."""

import functools
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

import grpc
from vector_db_rpc.node_pb2_grpc import DataNodeStub, QueryNodeStub

from quorate_worker import CHANNEL_OPTIONS

from .errors import Invalid, Unavailable

MESSAGE_OPTIONS = [("grpc.max_receive_message_length", 256 << 20)]


class Peer:
    def __init__(self, address: str) -> None:
        channel = grpc.aio.insecure_channel(address, CHANNEL_OPTIONS + MESSAGE_OPTIONS)
        self.data = DataNodeStub(channel)
        self.query = QueryNodeStub(channel)


@functools.lru_cache(maxsize=1024)
def peer(address: str) -> Peer:
    return Peer(address)


async def response_of[Response](call: Awaitable[Response]) -> Response:
    """Turns a gRPC status into an exception."""
    try:
        return await call
    except grpc.aio.AioRpcError as error:
        kind = Invalid if error.code() == grpc.StatusCode.INVALID_ARGUMENT else Unavailable
        raise kind(error.details()) from None


def rpc[Node, Request, Response](
    method: Callable[[Node, Request], Awaitable[Response]],
) -> Callable[[Node, Request, Any], Coroutine[Any, Any, Response]]:
    """Makes a gRPC handler of a method, and turns its exceptions into a gRPC status."""

    async def handler(node: Node, request: Request, context: grpc.aio.ServicerContext[Request, Response]) -> Response:
        try:
            return await method(node, request)
        except Invalid as error:
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, str(error))
        except Unavailable as error:
            await context.abort(grpc.StatusCode.UNAVAILABLE, str(error))

    return handler
