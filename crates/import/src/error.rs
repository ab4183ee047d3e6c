//! Why an etcd snapshot or database file cannot be imported.

use std::io;

use quorate_types::limits::KV_BCRYPT_COST_MAX;

/// An import error. Each message is one line, printed after the file's path, to which "it" refers.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The file cannot be opened or read.
    #[error("it cannot be read")]
    Io(#[from] io::Error),
    /// A running etcd holds the file's lock.
    #[error("etcd is still using it; stop etcd, or take a snapshot with `etcdctl snapshot save`")]
    InUse,
    /// The file is shorter than its header says.
    #[error("it is truncated: it has {bytes} bytes, but should have at least {expected}")]
    Truncated {
        /// The size of the file.
        bytes: u64,
        /// The size that it should have.
        expected: u64,
    },
    /// The file does not end with a checksum.
    #[error(
        "it has no checksum at its end; if it is the member/snap/db of a stopped etcd, add --skip-hash-check"
    )]
    NoChecksum,
    /// The checksum at the file's end is wrong.
    #[error("it is damaged: its SHA-256 does not match its contents")]
    WrongChecksum,
    /// A page or a record is invalid.
    #[error("it is damaged: {0}")]
    Damaged(String),
    /// A bbolt file that lacks one of etcd's buckets.
    #[error("it has no bucket `{0}`, so it is damaged or was not written by etcd")]
    NoBucket(&'static str),
    /// A user's password hash has a bcrypt cost above the limit, so a login would take too long.
    #[error(
        "the password of user {user:?} has bcrypt cost {cost}, above the limit of {KV_BCRYPT_COST_MAX}; \
         set it again in an etcd with a lower --bcrypt-cost"
    )]
    BcryptCost {
        /// The user.
        user: String,
        /// The cost of the stored hash.
        cost: u32,
    },
}

pub(crate) fn damaged(what: impl Into<String>) -> ImportError {
    ImportError::Damaged(what.into())
}
