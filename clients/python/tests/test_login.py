"""A password that changes in the cluster and in its file."""

import asyncio
import contextlib
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from grpc import StatusCode as Code
from grpc.aio import AioRpcError
from quorate_login.login_pb2 import AuthenticateRequest, AuthenticateResponse

from quorate_worker import LeaderChannel, Login, login
from quorate_worker.errors import rpc_error
from quorate_worker.login import Token


def log_in(token: Token, right: str) -> tuple[Code, list[str]]:
    """Returns the result at a cluster that accepts only the right password, and the passwords that were sent."""
    sent = []

    async def authenticate(request: AuthenticateRequest) -> AuthenticateResponse:
        sent.append(request.password)
        if request.password != right:
            raise rpc_error(Code.INVALID_ARGUMENT, "not-executed", "wrong")
        return AuthenticateResponse(token=right)

    channel: Any = SimpleNamespace(unary_unary=lambda *_: authenticate)
    try:
        asyncio.run(token.renew(channel, token.value))
    except AioRpcError as error:
        return error.code(), sent
    return Code.OK, sent


@pytest.fixture
def file(tmp_path: Path) -> Path:
    (tmp_path / "password").write_text("old")
    return tmp_path / "password"


def test_the_file_may_change_before_the_cluster(file: Path) -> None:
    token = Token(Login("u", password_file=file))
    file.write_text("new")
    assert log_in(token, "old") == (Code.OK, ["old"])
    assert log_in(token, "old") == (Code.OK, ["new", "old"])
    assert log_in(token, "new") == (Code.OK, ["new"])


@pytest.mark.parametrize("name", ["{}\n", "quorate-worker:{}"])
def test_a_built_in_password_in_place_of_its_file_is_not_shown(name: str) -> None:
    password = "0123456789abcdef" * 4
    with pytest.raises(ValueError, match="looks like a password") as raised:
        Login("quorate-worker", password_file=name.format(password))
    assert password not in str(raised.value)


def test_a_built_in_password_with_a_mistyped_name_does_not_travel() -> None:
    async def connect(seed: str, user: str, password: str = "0f" * 32) -> None:
        await LeaderChannel(seed, login=Login(user, password)).close()

    for user in ("worker", "Quorate_worker"):
        with pytest.raises(ValueError, match="would travel in the clear"):
            asyncio.run(connect("127.0.0.1:1", user))
    asyncio.run(connect("127.0.0.1:1", "worker", "a stored user's"))
    asyncio.run(connect("127.0.0.1:1", "billing"))
    asyncio.run(connect("http://127.0.0.1:1", "worker"))


def test_a_running_client_waits_for_the_file_and_backs_off(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    now = 0
    monkeypatch.setattr(login, "time", SimpleNamespace(monotonic=lambda: now))
    monkeypatch.setattr(login, "jitter", lambda pause: pause)
    token = Token(Login("u", password_file=file))
    log_in(token, "old")
    file.unlink()
    sent_at = []
    while now < 100:
        code, sent = log_in(token, "new")
        assert code == Code.UNAVAILABLE
        sent_at += [now] * len(sent)
        now += 1
    assert sent_at == [0, 1, 3, 7, 15, 31, 61, 91]
    for content, sent in [(b"", []), (b"n\xc3", []), (b"ne", ["ne"])]:
        file.write_bytes(content)
        assert log_in(token, "new") == (Code.UNAVAILABLE, sent)
    file.write_text("new")
    assert log_in(token, "new") == (Code.OK, ["new"])


def test_a_rejection_is_final_at_startup_and_without_a_file(file: Path) -> None:
    starting, fixed = Token(Login("u", password_file=file)), Token(Login("u", "old"))
    log_in(fixed, "old")
    for token in (starting, fixed):
        assert log_in(token, "new") == (Code.UNAUTHENTICATED, ["old"])


@pytest.mark.parametrize(("user", "want"), [("quorate-worker", ["old", "typo", "new"]), ("u", ["old"])])
def test_only_a_built_in_login_takes_a_new_password_before_a_rejection(
    file: Path, monkeypatch: pytest.MonkeyPatch, user: str, want: list[str]
) -> None:
    monkeypatch.setattr(login.timers, "LOGIN_PAUSE", 0)
    token, sent, exchanged = Token(Login(user, password_file=file)), [], set()

    async def authenticate(request: AuthenticateRequest) -> AuthenticateResponse:
        sent.append(request.password)
        if request.password == "typo":
            assert token.value == "old"
            file.write_text("new")
            raise rpc_error(Code.INVALID_ARGUMENT, "not-executed", "wrong")
        return AuthenticateResponse(token=request.password)

    async def run() -> None:
        channel: Any = SimpleNamespace(unary_unary=lambda *_: authenticate)
        route = SimpleNamespace(channel=channel, guard=contextlib.nullcontext)
        topology: Any = SimpleNamespace(wait_for_leader=lambda: asyncio.sleep(0, route))
        monkeypatch.setattr(token, "_keep_exchanging", lambda _: asyncio.Event().wait())
        monkeypatch.setattr(token, "_exchange", lambda _, old: asyncio.sleep(0, exchanged.add(old)))
        await token.renew(channel, "")
        file.write_text("typo")
        following = asyncio.create_task(token.keep_fresh(topology))
        for _ in range(50):
            await asyncio.sleep(0)
        assert following.cancel()

    asyncio.run(run())
    assert (sent, token.value) == (want, want[-1])
    # A stored user asks whether its token still counts, which costs no hash.
    assert exchanged == ({"old"} if user == "u" else set())
