//! [`KeyScope`], and the row that stores the result of a key.

use sha2::{Digest, Sha256};

/// Says whose idempotency key it is. A call gets the stored result of any earlier call with its scope and key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyScope<'a> {
    /// A client has chosen the key. Pass the name or id of its user, as your login has verified it.
    User(&'a str),
    /// The program has chosen the whole key. `USER/KEY` is that user's key, so never pass a client's text here.
    Global,
}

impl KeyScope<'_> {
    /// This is a stored format.
    pub(super) fn row_of(self, key: &str) -> String {
        let hash = match self {
            Self::Global => Sha256::new(),
            // Otherwise the user `a` could reach the keys of `a/b`. UTF-8 never contains this byte.
            Self::User(user) if user.contains('/') => Sha256::new_with_prefix(user).chain_update([0xff_u8]),
            Self::User(user) => Sha256::new_with_prefix(user).chain_update("/"),
        };
        base16ct::lower::encode_string(&hash.chain_update(key).finalize()[..16])
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_rows_are_pinned() {
        let pinned = "be8a3256bd9013aca43da459fe10fb97";
        assert_eq!(KeyScope::Global.row_of("ann/order-1"), pinned);
        assert_eq!(KeyScope::User("ann").row_of("order-1"), pinned);
    }

    #[test]
    fn no_user_reaches_the_row_of_another() {
        let keys = [
            ("a", "b/c"),
            ("a/b", "c"),
            ("a/", "b/c"),
            ("a", "/b/c"),
            ("", "a/b/c"),
            ("b", "b/c"),
        ];
        let rows = BTreeSet::from(keys.map(|(user, key)| KeyScope::User(user).row_of(key)));
        assert_eq!(rows.len(), keys.len());
    }
}
