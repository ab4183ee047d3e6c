"""The TLS of a built-in login, which docs/internals/client-protocol.md defines.

The client and the replica derive one CA from the password, and each presents a certificate from it. That logs the
connection in, and the password never travels.
"""

import contextlib
import functools
import hmac
from dataclasses import dataclass
from datetime import UTC, datetime

import grpc
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from .config import Login

UNKNOWN_PASSWORD = "does not know the password of this login"
_NO_TLS = (
    "does not answer with TLS; it may be down or overloaded. Only for a replica of 0.10.0 or without a secret, and for "
    "an HTTP/2 load balancer, write http:// before the seeds, which sends the password in the clear"
)


@dataclass(frozen=True, repr=False)
class PasswordCa:
    host: str
    certificate: bytes
    key: bytes

    def credentials(self) -> grpc.ChannelCredentials:
        return grpc.ssl_channel_credentials(self.certificate, self.key, self.certificate)


class PasswordTls:
    def __init__(self, login: Login) -> None:
        self.login, self._password = login, login.current_password()

    def current_ca(self) -> PasswordCa:
        """Reads the password again, so that no new connection trusts a former one."""
        # A file that is being replaced can be missing, empty or cut within a character.
        with contextlib.suppress(OSError, ValueError):
            self._password = self.login.current_password() or self._password
        return derive_ca(self.login.user, self._password)


def explain(failure: str) -> str:
    """gRPC says only in its text why a handshake has failed."""
    if "CERTIFICATE_VERIFY_FAILED" in failure:
        return UNKNOWN_PASSWORD
    return _NO_TLS if "handshake" in failure.lower() else failure


@functools.lru_cache(maxsize=4)
def derive_ca(user: str, password: str) -> PasswordCa:
    derive = functools.partial(hmac.digest, password.strip().encode(), digest="sha256")
    login_id = derive(f"quorate login name {user}".encode())[:8].hex()
    # Without its highest bit, the scalar is below the order of the curve.
    scalar = int.from_bytes(derive(f"quorate login key {user}".encode())) % 2**255
    key = ec.derive_private_key(scalar, ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, f"login_{login_id}")])
    builder = x509.CertificateBuilder(
        issuer_name=name,
        subject_name=name,
        public_key=key.public_key(),
        serial_number=1,
        not_valid_before=datetime(1970, 1, 1, tzinfo=UTC),
        not_valid_after=datetime(9999, 12, 31, tzinfo=UTC),
    )
    certificate = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    return PasswordCa(
        host=f"{login_id}.login.quorate.invalid",
        certificate=certificate.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM),
        key=key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()),
    )
