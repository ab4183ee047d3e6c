//! The types for users, roles and permissions, and their stored form.
//!
//! Decoding returns `None` for an invalid row. Debug output never shows a password hash or a signing key.
//! Hashing a password is slow, so the API layer does it before it proposes a command.

use std::fmt;

use bytes::Bytes;
use prost::Message;
use quorate_format::v1;
use quorate_state::stored::Stored;
use quorate_state::{stored_numbers, stored_struct, stored_with};

/// The key that signs tokens.
#[derive(Clone, PartialEq, Eq)]
pub struct KvSigningKey(pub Bytes);

pub(crate) const SIGNING_KEY_BYTES: usize = 32;

impl fmt::Debug for KvSigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KvSigningKey(..)")
    }
}

/// The password hashing algorithm. The numbers are stored, and must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KvPasswordKind {
    /// PBKDF2 with HMAC-SHA-512.
    Pbkdf2HmacSha512 = 1,
    /// bcrypt, from feature level 9. `rounds` is the cost, and `hash` is the whole `$2a$...` string, which
    /// includes the salt.
    Bcrypt = 2,
}

/// A password hash with its parameters.
#[derive(Clone, PartialEq, Eq)]
pub struct KvPassword {
    /// The algorithm.
    pub kind: KvPasswordKind,
    /// The number of iterations, or bcrypt's cost.
    pub rounds: u32,
    /// The random salt.
    pub salt: Bytes,
    /// The hash.
    pub hash: Bytes,
}

impl fmt::Debug for KvPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KvPassword(..)")
    }
}

impl KvPassword {
    /// Wraps a bcrypt hash such as `$2a$10$...`. `None` if it is malformed. The caller limits the cost.
    pub fn bcrypt(text: &[u8]) -> Option<Self> {
        let (b"$2a$" | b"$2b$" | b"$2x$" | b"$2y$", rest) = text.split_first_chunk::<4>()? else {
            return None;
        };
        let [tens @ b'0'..=b'9', ones @ b'0'..=b'9', b'$', digits @ ..] = rest else {
            return None;
        };
        let cost = u32::from((tens - b'0') * 10 + (ones - b'0'));
        let is_digit = |byte: &u8| byte.is_ascii_alphanumeric() || b"./".contains(byte);
        let is_valid = (4..=31).contains(&cost) && digits.len() == 53 && digits.iter().all(is_digit);
        is_valid.then(|| Self {
            kind: KvPasswordKind::Bcrypt,
            rounds: cost,
            salt: Bytes::new(),
            hash: Bytes::copy_from_slice(text),
        })
    }
}

/// An etcd user.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KvUser {
    /// Whether password login is disabled for this user.
    pub no_password: bool,
    /// The password hash. If it is `None`, no password matches.
    pub password: Option<KvPassword>,
    /// The user's roles, in ascending order.
    pub roles: Vec<String>,
    /// The auth revision at which the user was created or its password last changed.
    pub tokens_valid_from_revision: u64,
}

impl KvUser {
    pub(crate) fn encode(&self) -> Bytes {
        let row = v1::KvUserRow {
            no_password: self.no_password,
            password: self.password.to_stored(),
            roles: self.roles.clone(),
            since: self.tokens_valid_from_revision,
        };
        Bytes::from(row.encode_to_vec())
    }

    pub(crate) fn decode(row: &[u8]) -> Option<Self> {
        let row = v1::KvUserRow::decode(row).ok()?;
        Some(Self {
            no_password: row.no_password,
            password: Stored::from_stored(row.password).ok()?,
            roles: row.roles,
            tokens_valid_from_revision: row.since,
        })
    }

    /// Whether the user has the role.
    pub fn has_role(&self, role: &str) -> bool {
        self.roles.iter().any(|name| name == role)
    }
}

/// The access that a permission grants. The numbers are stored, and must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum KvAccess {
    Read = 1,
    Write = 2,
    ReadWrite = 3,
}

impl KvAccess {
    pub(crate) fn includes(self, access: Self) -> bool {
        self == Self::ReadWrite || self == access
    }
}

/// A permission on a range of keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KvPermission {
    /// The access that it grants.
    pub access: KvAccess,
    /// The first key.
    pub key: Bytes,
    /// The end of the range, with the meaning of etcd's `range_end`.
    pub range_end: Bytes,
}

impl KvPermission {
    pub(crate) fn is_for_range(&self, key: &[u8], range_end: &[u8]) -> bool {
        self.key[..] == *key && self.range_end[..] == *range_end
    }
}

pub(crate) fn encode_role(permissions: &[KvPermission]) -> Bytes {
    let row = v1::KvRoleRow {
        permissions: permissions
            .iter()
            .map(Stored::<v1::KvPermission>::to_stored)
            .collect(),
    };
    Bytes::from(row.encode_to_vec())
}

pub(crate) fn decode_role(row: &[u8]) -> Option<Vec<KvPermission>> {
    Stored::from_stored(v1::KvRoleRow::decode(row).ok()?.permissions).ok()
}

/// The auth settings that apply to all users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AuthSettings {
    pub(crate) is_on: bool,
    pub(crate) revision: u64,
    pub(crate) signing_key: Option<KvSigningKey>,
    /// The auth revision at which authentication was last enabled.
    pub(crate) enabled_at_revision: u64,
}

impl AuthSettings {
    /// etcd's auth revision starts at 1.
    pub(crate) const INITIAL: Self = Self {
        is_on: false,
        revision: 1,
        signing_key: None,
        enabled_at_revision: 0,
    };

    pub(crate) fn encode(&self) -> Bytes {
        let signing_key = self.signing_key.as_ref();
        let row = v1::KvAuthRow {
            enabled: self.is_on,
            revision: self.revision,
            secret: signing_key
                .map(|signing_key| signing_key.0.clone())
                .unwrap_or_default(),
            enabled_at: self.enabled_at_revision,
        };
        Bytes::from(row.encode_to_vec())
    }

    pub(crate) fn decode(row: &[u8]) -> Option<Self> {
        let row = v1::KvAuthRow::decode(row).ok()?;
        Some(Self {
            is_on: row.enabled,
            revision: row.revision,
            signing_key: (!row.secret.is_empty()).then_some(KvSigningKey(row.secret)),
            enabled_at_revision: row.enabled_at,
        })
    }
}

stored_struct! {
    KvPassword <=> v1::KvPassword { kind, rounds, salt, hash }
    KvPermission <=> v1::KvPermission { access, key, range_end }
}

stored_numbers! {
    KvPasswordKind { Pbkdf2HmacSha512, Bcrypt }
    KvAccess { Read, Write, ReadWrite }
}

stored_with! {
    KvSigningKey => Bytes, "a signing key", |key| key.0.clone(), |stored| Some(KvSigningKey(stored));
}
