"""The encodings of password files and PEM files."""

import pytest

from quorate_worker import Login
from quorate_worker.config import read_pem


@pytest.mark.parametrize("mark, encoding", [("", "utf-8"), *(("\ufeff", e) for e in ("utf-8", "utf-16-le", "utf-16-be"))])
def test_files_are_utf8_or_utf16(tmp_path, mark, encoding):
    file = tmp_path / "file"
    file.write_bytes(f"{mark} pä\r\nss \r\n".encode(encoding))
    assert Login("root", password_file=file).current_password() == " pä\r\nss "
    file.write_bytes(f"{mark}-----BEGIN X-----\r\n".encode(encoding))
    assert read_pem(file) == b"-----BEGIN X-----\r\n"


@pytest.mark.parametrize("content", [b"p\xe4ss", b"\xff\xfep\x00a", b"\xfe\xff\xd8\x00\x00a"])
def test_invalid_bytes_are_an_error_that_names_the_file(tmp_path, content):
    file = tmp_path / "secret"
    file.write_bytes(content)
    with pytest.raises(ValueError, match="secret is neither UTF-8 nor UTF-16"):
        Login("root", password_file=file)
