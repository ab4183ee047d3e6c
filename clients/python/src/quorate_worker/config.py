"""Seeds, certificates and passwords, given directly or by the variables of the command line."""

import codecs
import os
import re
from dataclasses import dataclass, field
from pathlib import Path

import grpc

BUILT_IN_LOGINS = ("quorate-worker", "quorate-operator", "quorate-viewer")
ALMOST_BUILT_IN_USER = re.compile(r"quorate.*|worker|operator|viewer", re.IGNORECASE)
BUILT_IN_PASSWORD = re.compile(r"[0-9a-f]{64}")
# A secret, a built-in password or a whole login, in letters and digits or in base64.
MISPLACED_PASSWORD = re.compile(r"(^|:|\s)([0-9A-Za-z]{32,}|[0-9A-Za-z+/]{32,}=+)\s*$")


@dataclass(frozen=True)
class Tls:
    """PEM files. They are read for each connection, so a renewed certificate needs no restart."""

    ca: str | Path
    cert: str | Path | None = None
    key: str | Path | None = None

    def __post_init__(self) -> None:
        if not self.ca or bool(self.cert) != bool(self.key):
            raise ValueError("TLS needs a CA, and both or neither of a certificate and its key")
        self.credentials()

    def credentials(self) -> grpc.ChannelCredentials:
        ca, key, cert = (read_pem(path) if path else None for path in (self.ca, self.key, self.cert))
        return grpc.ssl_channel_credentials(ca, key, cert)


@dataclass(frozen=True)
class Login:
    """A user with a password, or with a file that a channel follows once the cluster accepts its new password.

    A built-in login such as `quorate-worker` derives its TLS from the password, unless the channel has `tls` or a seed
    has http://.

    If a channel with a file has logged in before and its password is rejected, its calls and workers wait for the
    right one.
    """

    user: str
    password: str = field(default="", repr=False)
    password_file: str | Path | None = None

    def __post_init__(self) -> None:
        if not self.user or bool(self.password) == bool(self.password_file):
            raise ValueError("a login needs a user, and either a password or a password file")
        if MISPLACED_PASSWORD.search(str(self.password_file)) and not os.path.exists(str(self.password_file)):
            raise ValueError("cannot read the password file, whose name looks like a password and is not shown")
        self.current_password()

    def current_password(self) -> str:
        if self.password_file:
            return read_text(self.password_file).rstrip("\r\n")
        return self.password

    def _refuse_mistyped_built_in(self) -> None:
        """Fails for what looks like a built-in password with a name such as `worker` or `quorate_worker`."""
        if ALMOST_BUILT_IN_USER.fullmatch(self.user.strip()) and BUILT_IN_PASSWORD.fullmatch(self.current_password()):
            raise ValueError(
                "this looks like a built-in password, and would travel in the clear; the built-in users are quorate-worker, "
                "quorate-operator and quorate-viewer, and a stored user needs the cluster's CA"
            )

    def _rejection(self) -> str:
        """Says that the cluster does not accept the password, and what to do."""
        remedy = "a stored user needs its current password, and authentication must be on"
        if self.user in BUILT_IN_LOGINS:
            command = f"quorate secret password {self.user.removeprefix('quorate-')}"
            remedy = f"use what `{command}` prints for this cluster's secret"
        return f"cannot log in as {self.user!r}: wrong user name or password; {remedy}"


def read_text(path: str | Path) -> str:
    content = Path(path).read_bytes()
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        return content.decode("utf-16" if is_utf16 else "utf-8-sig")
    except UnicodeDecodeError:
        # That error holds the content, which may be a secret.
        raise ValueError(f"{path} is neither UTF-8 nor UTF-16 with a byte order mark") from None


def read_pem(path: str | Path) -> bytes:
    content = read_text(path).encode()
    if b"-----BEGIN " not in content:
        raise ValueError(f"{path} is not a PEM file")
    return content


def read_environment() -> tuple[str, Tls | None, Login | None]:
    names = ("SEEDS", "TLS_CA", "TLS_CERT", "TLS_KEY", "USER", "PASSWORD_FILE")
    seeds, ca, cert, key, user, password_file = (os.environ.get(f"QUORATE_{name}", "") for name in names)
    if not seeds:
        raise ValueError("set QUORATE_SEEDS to the addresses of the replicas, separated by commas")
    name, _, password = user.partition(":")
    tls = Tls(ca, cert, key) if ca or cert or key else None
    return seeds, tls, Login(name, password, password_file) if user or password_file else None
