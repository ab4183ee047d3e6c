"""A gRPC channel that sends each call to the leader."""

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Self

import grpc

from .attempts import Attempt, Attempts, Headers
from .call import Accepted, Call, time_until
from .config import BUILT_IN_LOGINS, Login, Tls, read_environment
from .dial import Options
from .fork import warn_of_forks
from .login import Token
from .password_tls import PasswordTls
from .request_ids import BUILT_IN, HEADER, Slots
from .seeds import asks_for_plaintext, parse_seeds
from .topology import Route, Topology
from .writes import Writes

log = logging.getLogger(__name__)


class LeaderChannel(grpc.aio.Channel):
    """A channel for any generated stub. Create it inside the event loop.

    A call waits for a leader until its timeout, and is resent if it was not executed, unless it streams its requests.
    When the leader changes, the calls in flight fail with UNAVAILABLE and an unknown outcome.

    With `request_ids`, unary calls to your own services are resent even then. A handler that has committed does not
    run again, but what it does outside Quorate must be safe to repeat. A handler that uses
    `Call::transact_resumable` does run again, to finish the steps after its commit.
    """

    def __init__(
        self,
        seeds: str | Sequence[str],
        *,
        tls: Tls | None = None,
        login: Login | None = None,
        request_ids: bool = False,
        options: Options = (),
    ) -> None:
        transport: Tls | PasswordTls | None = tls
        if login and not tls:
            if asks_for_plaintext(seeds):
                log.warning("a seed has http://, so the password travels in the clear")
            elif login.user in BUILT_IN_LOGINS:
                transport = PasswordTls(login)
            else:
                login._refuse_mistyped_built_in()
        self._token = Token(login) if login and not isinstance(transport, PasswordTls) else None
        self._topology = Topology(parse_seeds(seeds, has_tls=transport is not None), transport, options)
        self._renewing = asyncio.create_task(self._token.keep_fresh(self._topology)) if self._token else None
        self._slots = Slots() if request_ids else None
        self._writes = Writes(self._topology, self._token)
        warn_of_forks()

    @classmethod
    def from_env(cls, *, request_ids: bool = False, options: Options = ()) -> Self:
        """Reads QUORATE_SEEDS, QUORATE_TLS_CA, _TLS_CERT, _TLS_KEY, QUORATE_USER and QUORATE_PASSWORD_FILE."""
        seeds, tls, login = read_environment()
        return cls(seeds, tls=tls, login=login, request_ids=request_ids, options=options)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self, grace: float | None = None) -> None:
        """Cancels the calls in flight, after at most `grace` seconds."""
        deadline = asyncio.get_running_loop().time() + (grace or 0)
        while (route := self._topology.route) and route.on_end and time_until(deadline):
            await asyncio.sleep(0.01)
        if self._renewing:
            self._renewing.cancel()
        await self._topology.close()

    async def channel_ready(self) -> None:
        with self._topology.hurry.waiting():
            await self._topology.wait_for_leader()

    def get_state(self, try_to_connect: bool = False) -> grpc.ChannelConnectivity:
        if self._topology.closed:
            return grpc.ChannelConnectivity.SHUTDOWN
        return grpc.ChannelConnectivity.READY if self._topology.route else grpc.ChannelConnectivity.CONNECTING

    async def wait_for_state_change(self, last_observed_state: grpc.ChannelConnectivity) -> None:
        while self.get_state() == last_observed_state:
            await self._topology.changed.wait()

    def unary_unary(self, method: str, *args: Any, **kwargs: Any) -> Any:
        return self._method(method, lambda to: to.unary_unary(method, *args, **kwargs))

    def unary_stream(self, method: str, *args: Any, **kwargs: Any) -> Any:
        return self._method(method, lambda to: to.unary_stream(method, *args, **kwargs), streams="responses")

    def stream_unary(self, method: str, *args: Any, **kwargs: Any) -> Any:
        return self._method(method, lambda to: to.stream_unary(method, *args, **kwargs), streams="requests")

    def stream_stream(self, method: str, *args: Any, **kwargs: Any) -> Any:
        return self._method(method, lambda to: to.stream_stream(method, *args, **kwargs), streams="requests")

    async def _on_leader[Result](
        self, attempt: Attempt[Result], session_ttl: float = 0, is_urgent: bool = True
    ) -> Result:
        """Runs `attempt` until it returns or is rejected. A new leader cancels it and starts it again."""
        return await Attempts(self._topology, self._token, session_ttl).repeat(attempt, is_urgent)

    def _method(self, method: str, bind: Callable[[grpc.aio.Channel], Any], streams: str = "") -> Callable[..., Call]:
        def invoke(
            *request: Any,
            timeout: float | None = None,
            metadata: Iterable[tuple[str, str | bytes]] | None = None,
            **options: Any,
        ) -> Call:
            deadline = None if timeout is None else asyncio.get_running_loop().time() + timeout

            async def attempt(route: Route, headers: Headers) -> Accepted:
                call = bind(route.channel)(*request, timeout=time_until(deadline), metadata=headers, **options)
                accepted = Accepted(call, route, [])
                try:
                    if not streams:
                        await call
                        route.connection.on_message()
                    # A redirect has no headers.
                    elif streams == "responses" and not await call.initial_metadata():
                        accepted.unread.append(await call.read())
                except asyncio.CancelledError:
                    call.cancel()
                    raise
                accepted.cancel_with_route()
                return accepted

            return Call(self._send(method, streams, attempt, tuple(metadata or ()), deadline), deadline)

        return invoke

    async def _send(
        self, method: str, streams: str, attempt: Attempt[Accepted], headers: Headers, deadline: float | None
    ) -> Accepted:
        has_id = HEADER in dict(headers)
        if self._slots and not (streams or has_id or method.startswith(BUILT_IN)):
            with self._slots.request_id() as request_id:
                return await self._send(method, streams, attempt, (*headers, (HEADER, request_id)), deadline)
        attempts = Attempts(self._topology, self._token)
        # A call that cannot be resent must not start with an expired token.
        attempts.needs_login = streams == "requests"
        repeatable = not streams and (has_id or method.startswith(("/quorate.v1.Pools/", "/quorate.v1.PoolItems/")))
        return await attempts.call(lambda route, token: attempt(route, headers + token), deadline, repeatable)
