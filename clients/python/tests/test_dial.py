"""A dial that gets no response."""

import asyncio
import socket

import pytest

from quorate_worker import dial


@pytest.mark.parametrize(("may_wait", "want"), [(True, 1), (False, dial.ATTEMPTS)])
def test_a_hanging_dial_gets_further_attempts_only_while_no_replica_responds(
    monkeypatch: pytest.MonkeyPatch, may_wait: bool, want: int
) -> None:
    monkeypatch.setattr(dial, "ATTEMPT_INTERVAL_SECONDS", 0.01)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        dialer, channels = dial.Dialer(f"127.0.0.1:{silent.getsockname()[1]}", None, [("grpc.enable_http_proxy", 0)]), []
        new_channel = dialer._channel
        monkeypatch.setattr(dialer, "_channel", lambda: channels.append(new_channel()) or channels[-1])
        with pytest.raises(TimeoutError):
            asyncio.run(dialer.connect(lambda: may_wait))
    assert len(channels) == want
