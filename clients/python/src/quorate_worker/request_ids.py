"""Request ids for the user's own services."""

import contextlib
import secrets
from collections.abc import Iterator

from grpc.aio import AioRpcError

from .errors import outcome_of

HEADER = "quorate-request-id"
# Quorate's own services store no response under a slot, and could apply a resent call twice.
BUILT_IN = ("/quorate.v1.", "/etcdserverpb.", "/v3lockpb.", "/v3electionpb.")


class Slots:
    """A slot has one call in flight. The server stores the last response of each slot."""

    def __init__(self) -> None:
        self._free: list[tuple[str, int]] = []

    @contextlib.contextmanager
    def request_id(self) -> Iterator[str]:
        slot, sequence = self._free.pop() if self._free else (secrets.token_hex(16), 1)
        try:
            yield f"{slot}-{sequence}"
        except AioRpcError as error:
            # After any other error, the server may still be running the call.
            if outcome_of(error) in ("executed", "not-executed"):
                self._free.append((slot, sequence + 1))
            raise
        self._free.append((slot, sequence + 1))
