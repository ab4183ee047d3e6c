"""The login token that all calls of a channel share, unless its TLS handshakes log it in."""

import asyncio
import contextlib
import logging
import time

import grpc
from grpc import StatusCode
from quorate_login.login_pb2 import AuthenticateRequest, AuthenticateResponse

from . import timers
from .config import BUILT_IN_LOGINS, Login
from .errors import rpc_error
from .topology import Topology
from .waiting import jitter

log = logging.getLogger(__name__)
RENEWALS_PER_TTL = 3


class Token:
    def __init__(self, login: Login) -> None:
        self.value = ""
        self._login = login
        self._renewing = asyncio.Lock()
        self._password, self._has_logged_in = login.current_password(), False
        # A rejected password is not sent again before this time, because each try costs the replica a hash.
        self._paused_until: float | None = None
        # The last pause, or 0 after a login.
        self._pause = 0.0

    async def renew(self, channel: grpc.aio.Channel, stale: str) -> None:
        """Replaces the stale token, unless another call already has. Only the code UNAUTHENTICATED is final."""
        async with self._renewing:
            if self.value != stale:
                return
            # The cluster has usually rejected the token because it has the file's new password now.
            password = self._read_password()
            if password != self._password and self._has_logged_in and self._paused_until is None:
                with contextlib.suppress(grpc.aio.AioRpcError):
                    self._switch_to(password, await self._request_token(channel, password))
                    return
            while self._has_password_to_try():
                try:
                    self.value = await self._request_token(channel, self._password)
                    self._has_logged_in, self._pause = True, 0
                    return
                except grpc.aio.AioRpcError as error:
                    # Authentication is off.
                    if error.code() == StatusCode.FAILED_PRECONDITION:
                        self.value = ""
                        return
                    # "auth: " is for a user without a password.
                    if error.code() != StatusCode.INVALID_ARGUMENT and not (error.details() or "").startswith("auth: "):
                        raise
                    self._on_rejected()
        # Without a file, only a restart can give the program another password.
        may_wait = self._has_logged_in and self._login.password_file
        code = StatusCode.UNAVAILABLE if may_wait else StatusCode.UNAUTHENTICATED
        raise rpc_error(code, "not-executed", self._login._rejection())

    async def _request_token(self, channel: grpc.aio.Channel, password: str) -> str:
        authenticate = channel.unary_unary(
            "/etcdserverpb.Auth/Authenticate", AuthenticateRequest.SerializeToString, AuthenticateResponse.FromString
        )
        response: AuthenticateResponse = await authenticate(AuthenticateRequest(name=self._login.user, password=password))
        return response.token

    def _read_password(self) -> str:
        # A file that is being replaced can be missing, empty or cut within a character.
        with contextlib.suppress(OSError, ValueError):
            return self._login.current_password() or self._password
        return self._password

    def _has_password_to_try(self) -> bool:
        """Gives up the password only after a rejection, so that an operator can update the file before the cluster."""
        if self._paused_until is not None:
            rejected, self._password = self._password, self._read_password()
            if self._password != rejected or time.monotonic() >= self._paused_until:
                self._paused_until = None
        return self._paused_until is None

    def _on_rejected(self) -> None:
        """The pause does not grow at startup, where a program may be waiting for its user to be added."""
        if self._has_logged_in:
            log.warning("the cluster rejects the password of %r", self._login.user)
            self._pause = min(max(2 * self._pause, timers.LOGIN_PAUSE), timers.LOGIN_PAUSE_MAX)
        self._paused_until = time.monotonic() + jitter(max(self._pause, timers.LOGIN_PAUSE))

    async def keep_fresh(self, topology: Topology) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._keep_exchanging(topology))
            if self._login.password_file:
                tasks.create_task(self._follow_password_file(topology))

    async def _follow_password_file(self, topology: Topology) -> None:
        """Logs in with a new password as soon as the cluster has it, so that no failover has to."""
        while True:
            await asyncio.sleep(jitter(timers.LOGIN_PAUSE))
            if not self.value or (password := self._read_password()) == self._password:
                continue
            if self._login.user not in BUILT_IN_LOGINS:
                # A try of the password would cost a hash. The exchange logs in once the cluster rejects the token.
                await self._exchange(topology, self.value)
                continue
            route = await topology.wait_for_leader()
            with contextlib.suppress(grpc.aio.AioRpcError, TimeoutError):
                async with asyncio.timeout(timers.TIMEOUT), route.guard():
                    token = await self._request_token(route.channel, password)
                async with self._renewing:
                    self._switch_to(password, token)

    def _switch_to(self, password: str, token: str) -> None:
        self.value, self._password, self._paused_until, self._pause = token, password, None, 0

    async def _keep_exchanging(self, topology: Topology) -> None:
        """Exchanges the token before it expires. A use extends it only at one replica, and not at the next leader."""
        pause: float = timers.LOGIN_PAUSE
        while True:
            await asyncio.sleep(jitter(pause))
            if old := self.value:
                pause = await self._exchange(topology, old) or min(pause, timers.TIMEOUT)

    async def _exchange(self, topology: Topology, old: str) -> float | None:
        """Returns the pause before the next exchange, unless this one has failed."""
        route = await topology.wait_for_leader()
        # The response has only trailers.
        renew: grpc.aio.UnaryStreamMultiCallable[bytes, bytes]
        renew = route.channel.unary_stream("/quorate.proxy.v1.Proxy/RenewToken")
        call = renew(b"", metadata=(("token", old),), timeout=timers.TIMEOUT)
        trailers = await call.trailing_metadata()
        if await call.code() == StatusCode.UNAUTHENTICATED:
            # The password has changed. If this login fails, the next exchange repeats it.
            with contextlib.suppress(grpc.aio.AioRpcError, TimeoutError):
                async with asyncio.timeout(timers.TIMEOUT), route.guard():
                    await self.renew(route.channel, old)
        if not trailers.get_all("quorate-token"):
            return None
        if self.value == old:
            self.value = str(trailers["quorate-token"])
        return int(trailers["quorate-token-ttl-ms"]) / 1000 / RENEWALS_PER_TTL
