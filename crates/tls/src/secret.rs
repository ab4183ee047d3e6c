//! The cluster's secrets, and the keys and passwords that derive from them.
//!
//! Neither `Debug` nor an error shows a secret. Replicas of different releases must derive the same values, so the
//! derivations never change.

use std::path::Path;
use std::sync::Arc;
use std::{fmt, fs, io};

use ring::digest::{SHA256, digest};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::SystemRandom;

/// A replica shows its certificate to anyone who connects, so a short secret could be guessed offline.
const SECRET_CHARS_MIN: usize = 32;
const LIST_BYTES_MAX: usize = 4096;
const HKDF_SALT: &[u8] = b"quorate cluster secret";

/// One secret of a cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

/// A list of secrets, which is never empty. The first signs, and all are accepted. Clones share it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Secrets(Arc<[Secret]>);

/// Why a list of secrets cannot be used. The message is one line that names the file or the variable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{origin} {why}; `quorate secret create FILE` creates a secret")]
pub struct SecretError {
    origin: String,
    why: String,
}

impl Secret {
    /// Returns the text of a new secret: 256 random bits, in hexadecimal.
    pub fn generate_text() -> io::Result<String> {
        let random = ring::rand::generate::<[u8; 32]>(&SystemRandom::new());
        let random = random.map_err(|_| io::Error::other("the system provides no random numbers"))?;
        Ok(base16ct::lower::encode_string(&random.expose()))
    }

    /// The password of the built-in login `user`: the SHA-256 of `USER:SECRET` in hexadecimal, which a Helm
    /// template can also compute.
    #[must_use]
    pub fn password(&self, user: &str) -> String {
        let hash = digest(&SHA256, format!("{user}:{}", self.0).as_bytes());
        base16ct::lower::encode_string(hash.as_ref())
    }

    /// Derives a key with HKDF. Each use needs a label of its own.
    #[must_use]
    pub fn key(&self, label: &str) -> [u8; 32] {
        let mut key = [0; 32];
        Salt::new(HKDF_SHA256, HKDF_SALT)
            .extract(self.0.as_bytes())
            .expand(&[label.as_bytes()], HKDF_SHA256)
            .and_then(|material| material.fill(&mut key))
            .expect("the key is as long as the hash");
        key
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl Secrets {
    /// Parses secrets that are separated by white space. An error cites `origin`, such as a variable's name.
    pub fn parse(text: &str, origin: &str) -> Result<Self, SecretError> {
        let invalid = |why: String| SecretError {
            origin: origin.to_owned(),
            why,
        };
        if text.len() > LIST_BYTES_MAX {
            return Err(invalid(format!("has more than {LIST_BYTES_MAX} bytes")));
        }
        let mut secrets = Vec::new();
        for (number, word) in (1..).zip(text.split_whitespace()) {
            if word.contains(|c: char| c.is_control() || c == char::REPLACEMENT_CHARACTER) {
                return Err(invalid("is not text".to_owned()));
            }
            if word.chars().count() < SECRET_CHARS_MIN {
                return Err(invalid(format!(
                    "has a secret of fewer than {SECRET_CHARS_MIN} characters (number {number}; white space \
                     separates secrets)"
                )));
            }
            secrets.push(Secret(word.to_owned()));
        }
        if secrets.is_empty() {
            return Err(invalid("is empty".to_owned()));
        }
        Ok(Self(secrets.into()))
    }

    /// Reads and parses a file.
    pub fn read(path: &Path) -> Result<Self, SecretError> {
        let origin = format!("the secret file {}", path.display());
        let text = read_file(path).map_err(|error| SecretError {
            origin: origin.clone(),
            why: format!("cannot be read: {error}"),
        })?;
        Self::parse(&text, &origin)
    }

    /// The secret that signs.
    #[must_use]
    pub fn first(&self) -> &Secret {
        &self.0[0]
    }

    /// All secrets that are accepted, starting with the first.
    pub fn iter(&self) -> impl Iterator<Item = &Secret> {
        self.0.iter()
    }
}

fn read_file(path: &Path) -> io::Result<String> {
    // The settings are checked and then used, and a pipe would be empty the second time.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a file"));
    }
    quorate_text_file::read(path, LIST_BYTES_MAX as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "0123456789abcdef0123456789abcdef";
    const NEW: &str = "fedcba9876543210fedcba9876543210";

    fn secrets(text: &str) -> Secrets {
        Secrets::parse(text, "the test").unwrap()
    }

    /// The expected values are from `sha256sum` and Python's `hmac`.
    #[test]
    fn derivations_never_change() {
        let list = secrets(&format!(" {OLD}\r\n\n{NEW}\t"));
        assert_eq!(list.iter().count(), 2);
        assert_eq!(
            list.first().password("quorate-worker"),
            "94ed4e6afd1a32484fbe3b9b97abc7a8b854b6bff72fd6f6f49cdb91f1b8e4ad"
        );
        assert_eq!(
            base16ct::lower::encode_string(&list.first().key("label")),
            "37a70e8b3882aaa4ecc8bc7fd4b46c86fb1c6beba76ce90bf88af10f94672ff3"
        );
    }

    #[test]
    fn generated_secrets_are_valid_and_differ() {
        let generate = || secrets(&Secret::generate_text().unwrap());
        assert_ne!(generate(), generate());
    }

    #[test]
    fn errors_name_the_cause_and_show_no_secret() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        let cases: [(Vec<u8>, &str); 6] = [
            (" \n".into(), "is empty"),
            (OLD[1..].into(), "fewer than 32 characters (number 1;"),
            (format!("{NEW}\n{}", &OLD[1..]).into(), "(number 2;"),
            (format!("{OLD}\u{1}").into(), "is not text"),
            ([OLD.as_bytes(), b"\xff"].concat(), "UTF-8"),
            (OLD.repeat(200).into(), "4096 bytes"),
        ];
        for (content, want) in cases {
            fs::write(&path, content).unwrap();
            let line = Secrets::read(&path).unwrap_err().to_string();
            assert!(line.contains(want) && line.contains("secret file /"), "{line}");
            assert!(!line.contains(&OLD[1..]) && !line.contains(NEW), "{line}");
        }
        for (name, want) in [("missing", "cannot be read"), (".", "is not a file")] {
            let error = Secrets::read(&directory.path().join(name)).unwrap_err();
            assert!(error.to_string().contains(want), "{error}");
        }
        assert!(!format!("{:?}", secrets(OLD)).contains(OLD));
    }
}
