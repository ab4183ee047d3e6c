//! The types for users, roles and permissions, and their stored form.
//!
//! Decoding returns `None` for an invalid row. Debug output never shows a password hash or a secret. Hashing
//! a password is slow, so the API layer does it before it proposes a command.

use std::fmt;

use bytes::Bytes;
use prost::Message;
use quorate_format::v1;

/// The secret that signs tokens.
#[derive(Clone, PartialEq, Eq)]
pub struct KvSecret(pub Bytes);

pub(crate) const SECRET_BYTES: usize = 32;

impl fmt::Debug for KvSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KvSecret(..)")
    }
}

/// The password hashing algorithm. The numbers are stored, and must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KvPasswordKind {
    /// PBKDF2 with HMAC-SHA-512.
    Pbkdf2HmacSha512 = 1,
    /// bcrypt, from feature level 9. `rounds` is the cost, and `hash` the usual text, which includes the
    /// salt.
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
    /// Wraps a bcrypt hash such as `$2a$10$...`. `None` if the text is not one. The caller limits the cost.
    #[must_use]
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

    pub(crate) fn to_wire(&self) -> v1::KvPassword {
        v1::KvPassword {
            kind: self.kind as u32,
            rounds: self.rounds,
            salt: self.salt.clone(),
            hash: self.hash.clone(),
        }
    }

    pub(crate) fn from_wire(wire: v1::KvPassword) -> Option<Self> {
        Some(Self {
            kind: match wire.kind {
                1 => KvPasswordKind::Pbkdf2HmacSha512,
                2 => KvPasswordKind::Bcrypt,
                _ => return None,
            },
            rounds: wire.rounds,
            salt: wire.salt,
            hash: wire.hash,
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
    pub since: u64,
}

impl KvUser {
    pub(crate) fn encode(&self) -> Bytes {
        let row = v1::KvUserRow {
            no_password: self.no_password,
            password: self.password.as_ref().map(KvPassword::to_wire),
            roles: self.roles.clone(),
            since: self.since,
        };
        Bytes::from(row.encode_to_vec())
    }

    pub(crate) fn decode(row: &[u8]) -> Option<Self> {
        let row = v1::KvUserRow::decode(row).ok()?;
        let password = match row.password {
            Some(password) => Some(KvPassword::from_wire(password)?),
            None => None,
        };
        Some(Self {
            no_password: row.no_password,
            password,
            roles: row.roles,
            since: row.since,
        })
    }

    /// Whether the user has the role.
    #[must_use]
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
    /// As in [`crate::KvRange`].
    pub range_end: Bytes,
}

impl KvPermission {
    pub(crate) fn to_wire(&self) -> v1::KvPermission {
        v1::KvPermission {
            access: self.access as u32,
            key: self.key.clone(),
            range_end: self.range_end.clone(),
        }
    }

    pub(crate) fn from_wire(wire: v1::KvPermission) -> Option<Self> {
        Some(Self {
            access: match wire.access {
                1 => KvAccess::Read,
                2 => KvAccess::Write,
                3 => KvAccess::ReadWrite,
                _ => return None,
            },
            key: wire.key,
            range_end: wire.range_end,
        })
    }

    /// Whether the permission is for exactly this range.
    pub(crate) fn is_for_range(&self, key: &[u8], range_end: &[u8]) -> bool {
        self.key[..] == *key && self.range_end[..] == *range_end
    }
}

pub(crate) fn encode_role(permissions: &[KvPermission]) -> Bytes {
    let row = v1::KvRoleRow {
        permissions: permissions.iter().map(KvPermission::to_wire).collect(),
    };
    Bytes::from(row.encode_to_vec())
}

pub(crate) fn decode_role(row: &[u8]) -> Option<Vec<KvPermission>> {
    let row = v1::KvRoleRow::decode(row).ok()?;
    let permissions = row.permissions.into_iter();
    permissions.map(KvPermission::from_wire).collect()
}

/// The auth settings that apply to all users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AuthSettings {
    pub(crate) is_on: bool,
    pub(crate) revision: u64,
    pub(crate) secret: Option<KvSecret>,
    pub(crate) enabled_at: u64,
}

impl AuthSettings {
    /// etcd's auth revision starts at 1.
    pub(crate) const FIRST: Self = Self {
        is_on: false,
        revision: 1,
        secret: None,
        enabled_at: 0,
    };

    pub(crate) fn encode(&self) -> Bytes {
        let secret = self.secret.as_ref();
        let row = v1::KvAuthRow {
            enabled: self.is_on,
            revision: self.revision,
            secret: secret.map(|secret| secret.0.clone()).unwrap_or_default(),
            enabled_at: self.enabled_at,
        };
        Bytes::from(row.encode_to_vec())
    }

    pub(crate) fn decode(row: &[u8]) -> Option<Self> {
        let row = v1::KvAuthRow::decode(row).ok()?;
        Some(Self {
            is_on: row.enabled,
            revision: row.revision,
            secret: (!row.secret.is_empty()).then_some(KvSecret(row.secret)),
            enabled_at: row.enabled_at,
        })
    }
}
