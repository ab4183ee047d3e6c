"""The login token that all calls of a channel share."""

import asyncio

import grpc
from grpc import StatusCode
from quorate_login.login_pb2 import AuthenticateRequest, AuthenticateResponse

from . import timers
from .config import Login
from .errors import rpc_error
from .topology import Topology
from .waiting import jitter

RENEWALS_PER_TTL = 3


class Token:
    def __init__(self, login: Login) -> None:
        self.value = ""
        self._login = login
        self._renewing = asyncio.Lock()

    async def renew(self, channel: grpc.aio.Channel, stale: str) -> None:
        """Replaces the stale token, unless another call already has. Only the code UNAUTHENTICATED is final."""
        authenticate = channel.unary_unary(
            "/etcdserverpb.Auth/Authenticate", AuthenticateRequest.SerializeToString, AuthenticateResponse.FromString
        )
        async with self._renewing:
            if self.value != stale:
                return
            try:
                request = AuthenticateRequest(name=self._login.user, password=self._login.current_password())
                self.value = (await authenticate(request)).token
            except OSError as error:
                raise rpc_error(StatusCode.UNAVAILABLE, "not-executed", str(error)) from error
            except grpc.aio.AioRpcError as error:
                # "auth: " is for a user without a password.
                if error.code() == StatusCode.INVALID_ARGUMENT or (error.details() or "").startswith("auth: "):
                    details = f"cannot log in as {self._login.user!r}: wrong user name or password"
                    raise rpc_error(StatusCode.UNAUTHENTICATED, "not-executed", details) from None
                if error.code() != StatusCode.FAILED_PRECONDITION:
                    raise
                # Authentication is off.
                self.value = ""

    async def keep_fresh(self, topology: Topology) -> None:
        """Exchanges the token before it expires. A use extends it only at one replica, and not at the next leader."""
        pause: float = timers.TOKEN_FIRST
        while True:
            await asyncio.sleep(jitter(pause))
            if old := self.value:
                pause = await self._exchange(topology, old) or min(pause, timers.TOKEN_RETRY)

    async def _exchange(self, topology: Topology, old: str) -> float | None:
        """Returns the pause before the next exchange, unless this one has failed."""
        route = await topology.wait_for_leader()
        # The response has only trailers.
        renew: grpc.aio.UnaryStreamMultiCallable[bytes, bytes]
        renew = route.channel.unary_stream("/quorate.proxy.v1.Proxy/RenewToken")
        trailers = await renew(b"", metadata=(("token", old),), timeout=timers.TOKEN_RETRY).trailing_metadata()
        if not trailers.get_all("quorate-token"):
            return None
        if self.value == old:
            self.value = str(trailers["quorate-token"])
        return int(trailers["quorate-token-ttl-ms"]) / 1000 / RENEWALS_PER_TTL
