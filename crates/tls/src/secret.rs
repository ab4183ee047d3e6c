//! The cluster's secrets, and the keys and passwords that derive from them.
//!
//! Neither `Debug` nor an error shows a secret. Replicas of different releases must derive the same values, so the
//! derivations never change.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, fs, io};

use ring::digest::{SHA256, digest};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::SystemRandom;

/// A replica shows its certificate to anyone who connects, so a short secret could be guessed offline.
const SECRET_CHARS_MIN: usize = 32;
const LIST_BYTES_MAX: usize = 4096;
/// Placeholders and references have these words. A random text has one of them less than once in ten million.
const PLACEHOLDER_WORDS: [&str; 7] = [
    "change",
    "example",
    "password",
    "placeholder",
    "quorate",
    "replace",
    "secret",
];
const RANDOM_CHARS_MIN: usize = 24;
const DISTINCT_CHARS_MIN: usize = 6;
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

    /// A short name that tells this secret from others, and may be shown.
    #[must_use]
    pub fn id(&self) -> String {
        base16ct::lower::encode_string(&self.key("id")[..4])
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
            if let Some(mistake) = mistaken_for_secret(word) {
                return Err(invalid(format!(
                    "has {mistake} in place of a secret (number {number})"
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
        let origin = match is_misplaced_secret(path) {
            true => "the secret file, whose name looks like a secret and is not shown,".to_owned(),
            false => format!("the secret file {}", path.display()),
        };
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

    /// Whether the last secret is only the start of one of `whole`.
    #[must_use]
    pub fn is_truncation_of(&self, whole: &Self) -> bool {
        let last = &self.0[self.0.len() - 1];
        !whole.0.contains(last) && whole.iter().any(|secret| secret.0.starts_with(&last.0))
    }

    /// All secrets that are accepted, starting with the first.
    pub fn iter(&self) -> impl Iterator<Item = &Secret> {
        self.0.iter()
    }
}

/// Says what `word` is, if it is something that anyone can read in a manifest, and not a random text.
fn mistaken_for_secret(word: &str) -> Option<&'static str> {
    // Base64 has slashes too, but also capitals, and none of these signs.
    let is_rooted = word.starts_with(['/', '.', '~']) && word.contains(['.', '_', '-']);
    if word.contains('/') && (is_rooted || !word.contains(char::is_uppercase)) {
        return Some("a path");
    }
    if word.split(|c: char| !c.is_ascii_alphanumeric()).any(is_random) {
        return None;
    }
    let is_unexpanded = word.starts_with(['$', '<', '{']) && word.ends_with([')', '>', '}']);
    (is_unexpanded || has_placeholder_word(word) || is_monotonous(word)).then_some("a placeholder")
}

/// Whether `part` can be the random part of a secret with a label, as in `quorate-` and 32 hexadecimal digits.
fn is_random(part: &str) -> bool {
    part.len() >= RANDOM_CHARS_MIN && !has_placeholder_word(part) && !is_monotonous(part)
}

fn has_placeholder_word(text: &str) -> bool {
    let lowercase = text.to_lowercase();
    PLACEHOLDER_WORDS.iter().any(|known| lowercase.contains(known))
}

fn is_monotonous(text: &str) -> bool {
    BTreeSet::from_iter(text.chars()).len() < DISTINCT_CHARS_MIN
}

/// Whether the user has given a secret, a built-in password or a whole login where a file's name belongs.
#[must_use]
pub fn is_misplaced_secret(path: &Path) -> bool {
    let name = path.to_string_lossy();
    name.split(|c: char| c == ':' || c.is_whitespace()).any(|word| {
        let is_base64 = word.ends_with('=');
        word.len() >= SECRET_CHARS_MIN
            && word
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || is_base64 && "+/=".contains(c))
    })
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
    fn a_list_that_is_cut_within_a_secret_is_a_truncation() {
        let whole = secrets(&format!("{OLD} {NEW}abc"));
        for (text, want) in [
            (format!("{OLD} {NEW}a"), true),
            (format!("{NEW}abc"), false),
            (format!("{NEW}x"), false),
        ] {
            assert_eq!(secrets(&text).is_truncation_of(&whole), want, "{text}");
        }
    }

    #[test]
    fn generated_secrets_are_valid_and_differ() {
        let generate = || secrets(&Secret::generate_text().unwrap());
        assert_ne!(generate(), generate());
    }

    #[test]
    fn paths_and_placeholders_are_no_secrets() {
        for (text, want) in [
            ("/run/keys/the_key_of_the_cluster_v2", "a path"),
            ("vault:kv/data/production/cluster#key", "a path"),
            ("/Users/Ann/Keys/production-cluster.txt", "a path"),
            ("${THE_KEY_OF_THE_CLUSTER_FROM_VAULT}", "a placeholder"),
            ("<64-hexadecimal-digits-from-openssl>", "a placeholder"),
            ("CHANGE_THIS_TO_AT_LEAST_32_CHARACTERS", "a placeholder"),
            (&"x".repeat(64), "a placeholder"),
        ] {
            let error = Secrets::parse(&format!("{OLD} {text}"), "")
                .unwrap_err()
                .to_string();
            assert!(error.contains(want) && !error.contains(text), "{text}: {error}");
        }
    }

    #[test]
    fn the_outputs_of_usual_generators_are_secrets() {
        for text in [
            "/k3Zp0u/9vWm+Qx1aT7cLr4sHn8yBe2dJf6gUi5oXw0=",
            "_k3Zp0u-9vWm-Qx1aT7cLr4sHn8yBe2dJf6gUi5oXw0",
            "quorate-6f1c2a9e7b3d4e58a0c491d27e5b8f36",
            "secret_k3Zp0u9vWmQx1aT7cLr4sHn8yBe2",
            "6f1c2a9e-7b3d-4e58-a0c4-91d27e5b8f36",
            "$ie7Ahx{oo/Ng2eiy>ae9Phoh^z0Eeth4",
        ] {
            assert_eq!(secrets(text).first().0, text);
        }
    }

    #[test]
    fn a_secret_in_place_of_its_file_is_not_shown() {
        let base64 = "/k3Zp0u/9vWm+Qx1aT7cLr4sHn8yBe2dJf6gUi5oXw0=";
        for name in [
            OLD,
            base64,
            &format!("{OLD}\n{NEW}\n"),
            &format!("quorate-worker:{OLD}"),
        ] {
            let error = Secrets::read(Path::new(name)).unwrap_err().to_string();
            assert!(
                error.contains("looks like a secret") && !error.contains(&name[20..]),
                "{error}"
            );
        }
        let missing = "/run/keys/the_key_of_the_cluster_v2";
        assert!(
            Secrets::read(Path::new(missing))
                .unwrap_err()
                .to_string()
                .contains(missing)
        );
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
