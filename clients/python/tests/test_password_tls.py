"""What derives from the password of a built-in login. tests/workers tests the handshake with real replicas."""

from cryptography import x509

from quorate_worker import Login
from quorate_worker.password_tls import PasswordTls, derive_ca


def test_what_derives_from_a_password_never_changes():
    """The Rust and Go clients test the same values."""
    ca = derive_ca("quorate-worker", " password\n")
    assert ca.host == "b7355ccc203054db.login.quorate.invalid"
    public = x509.load_pem_x509_certificate(ca.certificate).public_key().public_numbers()
    assert f"{public.x:064x}".startswith("9c70843f7d697255")


def test_each_connection_uses_the_last_password_that_the_file_had(tmp_path):
    file = tmp_path / "password"
    file.write_text("old")
    tls = PasswordTls(Login("quorate-worker", password_file=file))
    for content, want in [("", "old"), ("new", "new")]:
        file.write_text(content)
        assert tls.current_ca().host == derive_ca("quorate-worker", want).host
    file.unlink()
    assert tls.current_ca().host == derive_ca("quorate-worker", "new").host
