//! Reads the text files that users give to Quorate: UTF-8, or UTF-16 with a byte order mark.
//!
//! An error gives the cause, and the caller adds the path. It never quotes the file, which may hold a secret.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

const SECRET_BYTES_MAX: u64 = 4096;

/// Reads and [decodes](decode) a file of at most `bytes_max` bytes.
pub fn read(path: &Path, bytes_max: u64) -> io::Result<String> {
    decode(&read_bytes(path, bytes_max)?)
}

/// Reads a password or another secret, without its trailing line endings. An empty one is an error.
pub fn read_secret(path: &Path) -> io::Result<String> {
    // A cluster stores the hash of what this returns, so the result for a given file must never change.
    let text = decode_any_characters(&read_bytes(path, SECRET_BYTES_MAX)?)?;
    match text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']) {
        "" => Err(invalid("the file is empty".to_owned())),
        secret => Ok(secret.to_owned()),
    }
}

/// Returns the text without its byte order mark. Fails on invalid bytes, and on a zero byte.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let text = decode_any_characters(bytes)?;
    if text.contains('\0') {
        return Err(invalid(format!(
            "line {} has a zero byte, so the file is neither UTF-8 text nor UTF-16 with a byte order mark",
            first_line_with(&text, '\0')
        )));
    }
    Ok(text)
}

fn decode_any_characters(bytes: &[u8]) -> io::Result<String> {
    let (text, encoding, has_errors) = encoding_rs::UTF_8.decode(bytes);
    if has_errors {
        let line = first_line_with(&text, char::REPLACEMENT_CHARACTER);
        return Err(invalid(format!("line {line} is not valid {}", encoding.name())));
    }
    Ok(text.into_owned())
}

fn read_bytes(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut file = File::open(path)?.take(bytes_max.saturating_add(1));
    if file.read_to_end(&mut bytes)? as u64 > bytes_max {
        let why = format!("the file is too large: it has more than {bytes_max} bytes");
        return Err(io::Error::new(ErrorKind::FileTooLarge, why));
    }
    Ok(bytes)
}

fn first_line_with(text: &str, character: char) -> usize {
    1 + text.lines().take_while(|line| !line.contains(character)).count()
}

fn invalid(why: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests {
    use tempfile::NamedTempFile;

    use super::*;

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    fn file(bytes: &[u8]) -> NamedTempFile {
        let file = NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        file
    }

    #[test]
    fn utf8_and_utf16_give_the_same_text() {
        let text = "café \u{1f511} \u{fffd}\r\n";
        let marked = format!("\u{feff}{text}");
        for bytes in [
            text.into(),
            marked.clone().into(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).unwrap(), text, "{bytes:?}");
        }
    }

    #[test]
    fn other_bytes_are_rejected_with_their_line() {
        let cases: [(&[u8], &str); 6] = [
            (b"a\r\n\n# caf\xe9\n", "line 3 is not valid UTF-8"),
            (b"\xef\xbb\xbfa\xc3", "line 1 is not valid UTF-8"),
            (b"\xff\xfea\0\n\0b", "line 2 is not valid UTF-16LE"),
            (b"\xfe\xff\xd8\0\0a", "line 1 is not valid UTF-16BE"),
            (b"a\0b\0", "line 1 has a zero byte"),
            (b"\xff\xfe\0\0a\0\0\0", "line 1 has a zero byte"),
        ];
        for (bytes, want) in cases {
            let why = decode(bytes).expect_err(want).to_string();
            assert!(why.starts_with(want), "{why}");
        }
    }

    #[test]
    fn the_limit_is_exact_and_ends_an_endless_file() {
        let file = file(b"abc");
        assert_eq!(read(file.path(), 3).unwrap(), "abc");
        for path in [file.path(), Path::new("/dev/zero")] {
            assert_eq!(read(path, 2).unwrap_err().kind(), ErrorKind::FileTooLarge);
        }
    }

    #[test]
    fn a_secret_loses_only_byte_order_marks_and_trailing_line_endings() {
        let secret = " \tpä\0ss\r\n\u{feff}\u{fffd} ";
        for bytes in [
            secret.into(),
            format!("{secret}\n\r\n").into(),
            format!("\u{feff}\u{feff}{secret}").into(),
            utf16(&format!("\u{feff}{secret}\r\n"), u16::to_le_bytes),
        ] {
            assert_eq!(read_secret(file(&bytes).path()).unwrap(), secret, "{bytes:?}");
        }
        let why = |bytes: &[u8]| read_secret(file(bytes).path()).unwrap_err().to_string();
        assert_eq!(why(b"\xef\xbb\xbf\r\n"), "the file is empty");
        assert_eq!(why(b"p\xe4ss"), "line 1 is not valid UTF-8");
    }
}
