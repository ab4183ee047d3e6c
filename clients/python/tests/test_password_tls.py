"""What derives from the password of a built-in login. tests/workers tests the handshake with real replicas."""

from cryptography import x509
from quorate_worker import Login
from quorate_worker.password_tls import PasswordTls, derive_ca


def test_what_derives_from_a_password_never_changes():
    """The Rust and Go clients test the same values."""
    ca = derive_ca(" password\n")
    assert ca.host == "53b06c100e8d3fc8.login.quorate.invalid"
    public = x509.load_pem_x509_certificate(ca.certificate).public_key().public_numbers()
    assert f"{public.x:064x}".startswith("685d9b4fde79131d")


def test_each_connection_uses_the_last_password_that_the_file_had(tmp_path):
    file = tmp_path / "password"
    file.write_text("old")
    tls = PasswordTls(Login("quorate-worker", password_file=file))
    for content, want in [("", "old"), ("new", "new")]:
        file.write_text(content)
        assert tls.current_ca().host == derive_ca(want).host
    file.unlink()
    assert tls.current_ca().host == derive_ca("new").host
