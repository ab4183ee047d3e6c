"""Decides whether, when and where a request is resent. See docs/internals/client-protocol.md."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

from grpc import StatusCode
from grpc.aio import AioRpcError
from quorate.v1.error_pb2 import LeaderHint

from . import timers
from .errors import Rejected, is_too_large, outcome_of, reason_of, rpc_error, trailer
from .headers import to_node
from .login import Token
from .topology import Route, Topology
from .waiting import jitter, wait_at_most

# The server keeps a stored response for longer than this.
RESEND_SECONDS = 60.0
RETRY_SECONDS_MIN, RETRY_SECONDS_MAX = 0.002, 0.1
# The streams of a whole fleet fail together.
REOPEN_SECONDS_MIN = 0.05
FINAL_CODES = {
    StatusCode.INVALID_ARGUMENT,
    StatusCode.OUT_OF_RANGE,
    StatusCode.PERMISSION_DENIED,
    StatusCode.UNAUTHENTICATED,
    StatusCode.UNIMPLEMENTED,
}
Headers = tuple[tuple[str, str | bytes], ...]
# Uses the leader once, and sends these headers.
type Attempt[Result] = Callable[[Route, Headers], Awaitable[Result]]


class Attempts:
    """The attempts of one call, or the streams of a session."""

    def __init__(self, topology: Topology, token: Token | None, session_ttl: float = 0) -> None:
        self._topology, self._token = topology, token
        self._sent_token = token.value if token else ""
        # Log in before the next attempt.
        self.needs_login = False
        # Set by the first attempt whose outcome is unknown.
        self._resend_until: float | None = None
        self._delay = self._failed_at = 0.0
        self._is_session, self._delay_min, self._delay_max = bool(session_ttl), RETRY_SECONDS_MIN, RETRY_SECONDS_MAX
        if session_ttl:
            self._delay_min = REOPEN_SECONDS_MIN
            self._delay_max = min(timers.PATIENCE, session_ttl / timers.KEEPALIVE_DIVISOR)
        self._last_error = ""

    async def call[Result](self, attempt: Attempt[Result], deadline: float | None, repeatable: bool) -> Result:
        """Resends a call that was not executed and, if it is repeatable, one whose outcome is unknown."""
        with self._topology.hurry.waiting():
            return await self._call(attempt, deadline, repeatable)

    async def repeat[Result](self, attempt: Attempt[Result], is_urgent: bool = True) -> Result:
        """Runs something that is safe to repeat until it returns or is rejected."""
        with self._topology.hurry.waiting() if is_urgent else contextlib.nullcontext():
            return await self._repeat(attempt)

    async def _call[Result](self, attempt: Attempt[Result], deadline: float | None, repeatable: bool) -> Result:
        unsettled = 0
        while True:
            route, headers = await self._begin_before(deadline)
            if unsettled:
                headers += (("quorate-resend", str(unsettled)),)
            began = asyncio.get_running_loop().time()
            try:
                async with route.guard():
                    return await attempt(route, headers)
            except AioRpcError as error:
                outcome = outcome_of(error)
                if outcome == "not-executed":
                    if not self._is_temporary(error):
                        raise self._rejected(error) from None
                elif outcome == "unknown" and repeatable:
                    self._resend_until = self._resend_until or began + RESEND_SECONDS
                    unsettled += 1
                elif self._resend_until and error.code() != StatusCode.DEADLINE_EXCEEDED:
                    raise self._rejected(error) from None
                else:
                    raise
                await self._back_off(route, error)

    async def _repeat[Result](self, attempt: Attempt[Result]) -> Result:
        while True:
            try:
                route, headers = await self._begin()
            except AioRpcError as error:
                raise Rejected(error.code().name, error.details() or "") from None
            try:
                async with route.guard(self._is_session):
                    result = await attempt(route, headers)
                route.connection.on_message()
                return result
            except AioRpcError as error:
                reason = reason_of(error)
                if is_too_large(error) or (not self._is_temporary(error) and (reason or error.code() in FINAL_CODES)):
                    raise Rejected(reason or error.code().name, error.details() or "") from None
                await self._back_off(route, error)
            except (ConnectionError, TimeoutError):
                await self._back_off(route, None)

    async def _begin(self) -> tuple[Route, Headers]:
        while True:
            try:
                route = await self._topology.wait_for_leader()
            except AioRpcError as denial:
                raise self._rejected(denial) from None
            target = to_node(route.node_id)
            if not self._token:
                return route, (target,)
            if not self.needs_login:
                self._sent_token = self._token.value
                return route, (target, ("token", self._sent_token)) if self._sent_token else (target,)
            try:
                async with route.guard():
                    await self._token.renew(route.channel, self._sent_token)
                self.needs_login = False
            except AioRpcError as error:
                if error.code() == StatusCode.UNAUTHENTICATED:
                    raise self._rejected(error) from None
                await self._back_off(route, error)

    async def _begin_before(self, deadline: float | None) -> tuple[Route, Headers]:
        limit = min((time for time in (deadline, self._resend_until) if time is not None), default=None)
        try:
            async with asyncio.timeout_at(limit):
                begun = await self._begin()
            if limit is None or asyncio.get_running_loop().time() < limit:
                return begun
        except TimeoutError:
            pass
        code = StatusCode.DEADLINE_EXCEEDED if limit == deadline else StatusCode.UNAVAILABLE
        details = f"{self._last_error} ({self._topology.describe()})"
        if self._resend_until:
            raise rpc_error(code, "unknown", f"the outcome is unknown{details}")
        raise rpc_error(code, "not-executed", f"no leader took the call{details}")

    def _is_temporary(self, error: AioRpcError) -> bool:
        code = error.code()
        return not reason_of(error) and (
            code in (StatusCode.UNAVAILABLE, StatusCode.RESOURCE_EXHAUSTED)
            or (code == StatusCode.FAILED_PRECONDITION and bool(trailer(error, "leader-id")))
            or (code == StatusCode.UNAUTHENTICATED and (self._token is not None or self._topology.logs_in_by_handshake))
        )

    def _rejected(self, error: AioRpcError) -> AioRpcError:
        """Keeps the rejection of one attempt from hiding that an earlier one may have been executed."""
        if not self._resend_until or trailer(error, "committed"):
            return error
        details = f"the outcome is unknown, and the resent call was rejected: {error.details()}"
        return rpc_error(StatusCode.UNAVAILABLE, "unknown", details)

    async def _back_off(self, failed: Route, error: AioRpcError | None) -> None:
        """Does not delay an attempt on another route."""
        if error:
            self._last_error = f": {error.details()}"
            self.needs_login |= error.code() == StatusCode.UNAUTHENTICATED
            if error.code() == StatusCode.UNAUTHENTICATED and self._topology.logs_in_by_handshake:
                # The leader has revoked this connection's password. The next connection rereads the file.
                failed.connection.disconnect()
            node_id, term = (int(trailer(error, name) or 0) for name in ("leader-id", "leader-term"))
            self._topology.follow(LeaderHint(node_id=node_id, address=trailer(error, "leader-address"), term=term))
        if failed.is_detour:
            # A replica that cannot forward fails calls at once, so none becomes overdue.
            failed.overdue.set()
        # A stream that has lasted is resumed soon.
        now = asyncio.get_running_loop().time()
        if now - self._failed_at > timers.REDIAL:
            self._delay = 0
        self._failed_at = now
        self._delay = min(max(2 * self._delay, self._delay_min), self._delay_max)
        await wait_at_most(failed.ended, jitter(self._delay))
