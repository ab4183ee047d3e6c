//! The permissions of `require_permissions`. Each is etcd's permission for one key, which need not exist.
//!
//! A name is the whole rest of its key, so a grant of one key covers exactly one pool or role.

use std::fmt;

use quorate_types::limits::NAME_BYTES_MAX;
use quorate_types::text::{shell_word, truncate};

/// What a permission protects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Object {
    Pool,
    ElectedRole,
    /// There is only one, so its name is empty.
    VectorDatabase,
}

/// What a permission allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Level {
    /// To read, and to take part as a worker or a candidate. This is etcd's read permission.
    Work,
    /// To change or to give orders. This is etcd's write permission.
    Manage,
}

/// The permission to read or to write an etcd key. It is displayed as the arguments of the `etcdctl` command
/// that grants it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permission {
    key: String,
    level: Level,
}

impl Permission {
    pub(crate) fn new(object: Object, name: &str, level: Level) -> Self {
        // Operators store these keys in their roles, so they must not change.
        let prefix = match object {
            Object::Pool => "/quorate/pools/",
            Object::ElectedRole => "/quorate/roles/",
            Object::VectorDatabase => "/quorate/vector-database",
        };
        // The name has not been validated yet, and a status must stay small.
        let key = format!("{prefix}{}", truncate(name, NAME_BYTES_MAX));
        Self { key, level }
    }

    /// The etcd key.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Whether this is the permission to write the key, and not to read it.
    #[must_use]
    pub fn is_write(&self) -> bool {
        self.level == Level::Manage
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A grant replaces the role's earlier one for the key, so `write` would take away `read`.
        let access = if self.is_write() { "readwrite" } else { "read" };
        write!(formatter, "{access} {}", shell_word(&self.key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permission_is_displayed_as_arguments_for_a_shell() {
        for (object, name, level, want) in [
            (Object::Pool, "a/b", Level::Work, "read /quorate/pools/a/b"),
            (
                Object::ElectedRole,
                "a",
                Level::Manage,
                "readwrite /quorate/roles/a",
            ),
            (
                Object::VectorDatabase,
                "",
                Level::Work,
                "read /quorate/vector-database",
            ),
            (
                Object::Pool,
                "$(a)'",
                Level::Work,
                r"read '/quorate/pools/$(a)'\'''",
            ),
        ] {
            assert_eq!(Permission::new(object, name, level).to_string(), want);
        }
    }

    #[test]
    fn only_a_name_that_is_too_long_is_shortened() {
        let key = |length| Permission::new(Object::Pool, &"a".repeat(length), Level::Work).key;
        assert!(key(NAME_BYTES_MAX).ends_with(&"a".repeat(NAME_BYTES_MAX)));
        assert_ne!(key(1 << 20), key(NAME_BYTES_MAX));
        assert!(key(1 << 20).len() < 2 * NAME_BYTES_MAX);
    }
}
