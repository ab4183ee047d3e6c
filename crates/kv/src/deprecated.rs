//! Former names of methods of the types that a `quorate` replica returns from its reads.

use crate::auth::row::{KvSigningKey, KvUser};
use crate::auth::{KvAuth, KvCaller};
use crate::store::lease::{KvLeaseEvent, KvLeases};

impl KvLeases {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `events_since`")]
    pub fn news<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = KvLeaseEvent> + use<'a> {
        self.events_since(before)
    }
}

impl KvAuth {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `signing_key`")]
    pub fn secret(&self) -> Option<&KvSigningKey> {
        self.signing_key()
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `current_user`")]
    pub fn standing(&self, caller: &KvCaller) -> Option<&KvUser> {
        self.current_user(caller)
    }
}

#[cfg(test)]
#[allow(deprecated)]
mod tests {
    use quorate_state::Value;

    use super::*;
    use crate::pending_member::PendingMember;

    #[test]
    fn former_fields_have_the_stored_values() {
        let user = KvUser::decode(b"\x20\x07").expect("a row");
        assert_eq!((user.since, user.tokens_valid_from_revision), (7, 7));
        assert_eq!(user.encode()[..], *b"\x20\x07");
        let pending = PendingMember::decode(6, b"\x0a\x01d").expect("a row");
        assert_eq!((&pending.new.name[..], &pending.expected.name[..]), ("d", "d"));
    }
}
