"""The package's errors, and the trailers of error.proto."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator

from grpc import StatusCode
from grpc.aio import AioRpcError, Metadata, UsageError


class Rejected(Exception):
    """The cluster rejected a request. `reason` is a `Reason` without its prefix, or else the gRPC code."""

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(message)
        self.reason = reason


class StopTimeout(Exception):
    """The handlers of the items `keys` still run, although they were cancelled. Only the end of the process stops them."""

    def __init__(self, keys: tuple[str, ...]) -> None:
        super().__init__(f"handlers did not stop in time: {', '.join(map(repr, keys))}")
        self.keys = keys


def trailer(error: AioRpcError, name: str) -> str:
    return str(next((value for key, value in error.trailing_metadata() or () if key == f"quorate-{name}"), ""))


def reason_of(error: AioRpcError) -> str:
    """Empty without a reason. A call that needs a login has UNSPECIFIED."""
    reason = trailer(error, "reason")
    return "" if reason == "UNSPECIFIED" else reason


def rpc_error(code: StatusCode, outcome: str, details: str) -> AioRpcError:
    return AioRpcError(code, Metadata(), Metadata(("quorate-outcome", outcome)), details)


def leader_changed() -> AioRpcError:
    details = "the outcome is unknown: the leader changed, or its connection broke"
    return rpc_error(StatusCode.UNAVAILABLE, "unknown", details)


@contextlib.contextmanager
def if_closed_raise(error: Callable[[], Exception]) -> Iterator[None]:
    """Needed around each use of a channel that another task may close.

    gRPC then raises UsageError for a new call, and CancelledError for one in flight, as if the task were cancelled.
    """
    task = asyncio.current_task()
    # A task that cleans up after its cancellation can make calls too.
    cancellations = task.cancelling() if task else 0
    try:
        yield
    except (asyncio.CancelledError, UsageError):
        if task and task.cancelling() > cancellations:
            raise
        raise error() from None


def outcome_of(error: AioRpcError) -> str:
    """Empty for an error that gRPC would raise again, such as that of a message that is too large."""
    if outcome := trailer(error, "outcome"):
        return outcome
    # gRPC has no other sign that a request never left this process.
    if error.code() == StatusCode.UNAVAILABLE and (error.details() or "").startswith("failed to connect to all"):
        return "not-executed"
    # A proxy resets a call whose replica has failed.
    if error.code() == StatusCode.INTERNAL and "RST_STREAM" in (error.details() or ""):
        return "unknown"
    return "unknown" if error.code() in (StatusCode.UNAVAILABLE, StatusCode.CANCELLED, StatusCode.UNKNOWN) else ""


def is_too_large(error: AioRpcError) -> bool:
    """Whether a message exceeds this channel's own limit. An overloaded replica returns the same code."""
    return error.code() == StatusCode.RESOURCE_EXHAUSTED and "larger than max" in (error.details() or "")


def describe_failure(error: BaseException) -> str:
    """A handler's exception as text that protobuf can encode."""
    cause = error.exceptions[0] if isinstance(error, ExceptionGroup) else error
    return f"{type(cause).__name__}: {cause}"[:255].encode(errors="replace").decode()
