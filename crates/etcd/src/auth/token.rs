//! Signed auth tokens.
//!
//! A token cannot be forged or altered without the signing key, and every replica verifies it locally.
//! etcd's simple token is a number that every member must remember. This token contains the user, the auth
//! revision of the login and the issue time, so it also works at a new leader or at a replica that missed the
//! login. [`super::expiry`] decides whether it has expired, and [`super::guard`] checks that its user exists.
//!
//! A token is hexadecimal, because it is sent in a header. It consists of a format byte (1), the issue time
//! (8 bytes, big-endian, Unix milliseconds), the auth revision (8 bytes, big-endian), the user name, and an
//! HMAC-SHA-256 of all of these. The token of a [built-in login](super::built_in) has another key.

use quorate_kv::{KvCaller, KvSigningKey};
use ring::hmac;

/// The headers that carry a token; the first one present is used. HTTP clients use `authorization`.
pub(super) const HEADERS: [&str; 2] = ["token", "authorization"];

const FORMAT: u8 = 1;
/// The size of the fields before the user name.
const PREFIX_BYTES: usize = 17;
const MAC_BYTES: usize = 32;

/// A token whose signature has been verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Token {
    pub(super) caller: KvCaller,
    pub(super) issued_ms: u64,
    /// Identifies the token: the first 16 bytes of its HMAC.
    pub(super) id: u128,
}

fn key(signing_key: &KvSigningKey) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &signing_key.0)
}

pub(super) fn issue(signing_key: &KvSigningKey, caller: &KvCaller, now_ms: u64) -> String {
    sign(&key(signing_key), caller.user.as_bytes(), caller.revision, now_ms)
}

pub(super) fn sign(key: &hmac::Key, user: &[u8], revision: u64, now_ms: u64) -> String {
    let mut token = Vec::with_capacity(PREFIX_BYTES + user.len() + MAC_BYTES);
    token.push(FORMAT);
    token.extend_from_slice(&now_ms.to_be_bytes());
    token.extend_from_slice(&revision.to_be_bytes());
    token.extend_from_slice(user);
    let mac = hmac::sign(key, &token);
    token.extend_from_slice(mac.as_ref());
    base16ct::lower::encode_string(&token)
}

/// The user that a token names. The signature is not checked.
pub(super) fn claimed_user(token: &str) -> Option<Vec<u8>> {
    let token = base16ct::lower::decode_vec(token).ok()?;
    Some(
        token
            .get(PREFIX_BYTES..token.len().checked_sub(MAC_BYTES)?)?
            .to_vec(),
    )
}

/// Parses a token. `None` if it is malformed or was not signed with `signing_key`.
pub(super) fn verify(signing_key: &KvSigningKey, token: &str) -> Option<Token> {
    verify_with(&key(signing_key), &[], token)
}

/// Like [`verify`], for a token that has `marker` before its user name.
pub(super) fn verify_with(key: &hmac::Key, marker: &[u8], token: &str) -> Option<Token> {
    let token = base16ct::lower::decode_vec(token).ok()?;
    let (payload, mac) = token.split_at_checked(token.len().checked_sub(MAC_BYTES)?)?;
    let (prefix, user) = payload.split_at_checked(PREFIX_BYTES)?;
    let user = user.strip_prefix(marker)?;
    hmac::verify(key, payload, mac).ok()?;
    let (format, numbers) = prefix.split_first()?;
    if *format != FORMAT {
        return None;
    }
    let (issued_ms, revision) = numbers.split_at_checked(8)?;
    let number = |bytes: &[u8]| Some(u64::from_be_bytes(bytes.try_into().ok()?));
    Some(Token {
        caller: KvCaller {
            user: String::from_utf8(user.to_vec()).ok()?,
            revision: number(revision)?,
        },
        issued_ms: number(issued_ms)?,
        id: u128::from_be_bytes(mac.get(..16)?.try_into().ok()?),
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn signing_key(byte: u8) -> KvSigningKey {
        KvSigningKey(Bytes::from(vec![byte; 32]))
    }

    fn caller(user: &str) -> KvCaller {
        let user = user.to_owned();
        KvCaller { user, revision: 9 }
    }

    #[test]
    fn an_issued_token_round_trips() {
        for user in ["root", "", "é"] {
            let token = issue(&signing_key(1), &caller(user), 1_234);
            assert!(token.is_ascii(), "{token}");
            let verified = verify(&signing_key(1), &token).expect("the signature is valid");
            assert_eq!((verified.caller, verified.issued_ms), (caller(user), 1_234));
        }
        let id = |now_ms| {
            verify(&signing_key(1), &issue(&signing_key(1), &caller("a"), now_ms)).map(|token| token.id)
        };
        assert_ne!(id(1), id(2));
    }

    #[test]
    fn a_modified_token_or_another_secret_fails_verification() {
        let token = issue(&signing_key(1), &caller("root"), 1_234);
        assert_eq!(verify(&signing_key(2), &token), None);
        for at in 0..token.len() {
            let mut changed = token.clone().into_bytes();
            changed[at] = if changed[at] == b'0' { b'1' } else { b'0' };
            let changed = String::from_utf8(changed).unwrap();
            assert_eq!(verify(&signing_key(1), &changed), None, "{at}");
            assert_eq!(verify(&signing_key(1), &token[..at]), None, "{at}");
        }
        for other in ["", "0", "zz", "AbCdEfGhIjKlMnOp.7", &token.to_uppercase()] {
            assert_eq!(verify(&signing_key(1), other), None, "{other}");
        }
    }
}
