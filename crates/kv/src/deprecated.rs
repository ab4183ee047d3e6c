//! Former names of methods of the types that a `quorate` replica returns from its reads.

use crate::auth::row::KvUser;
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
    #[deprecated(since = "0.3.0", note = "use `current_user`")]
    pub fn standing(&self, caller: &KvCaller) -> Option<&KvUser> {
        self.current_user(caller)
    }
}
