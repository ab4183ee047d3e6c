//! Knows the connections whose end says nothing about their workers: relayed ones, and those that they replace.
//!
//! The client reports both. That needs no trust: a false report only leaves its own sessions their full TTL,
//! because only a connection's own client knows its random id.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_host::Connection;

/// Holds the ids of a replaced connection and of its replacement, for each open relayed connection.
#[derive(Debug, Default)]
pub(crate) struct PathChanges(Mutex<BTreeSet<(u64, u64)>>);

impl PathChanges {
    /// Only a connection's first report counts, which bounds the memory.
    pub(crate) fn on_relayed(self: &Arc<Self>, connection: &Connection, replaced: u64) {
        if connection.mark_relayed() {
            let (changes, change) = (Arc::clone(self), (replaced, connection.id()));
            self.lock().insert(change);
            connection.when_ended(move |_| {
                changes.lock().remove(&change);
            });
        }
    }

    /// Whether a stream on `connection` can break although its worker lives and reaches the cluster.
    pub(super) fn may_explain_break(&self, connection: &Connection) -> bool {
        let replacements = (connection.id(), 0)..=(connection.id(), u64::MAX);
        connection.is_relayed() || self.lock().range(replacements).next().is_some()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<(u64, u64)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use quorate_host::ServedConnection;

    use super::*;

    #[test]
    fn a_connection_counts_as_replaced_only_while_its_replacement_is_open() {
        let changes = Arc::new(PathChanges::default());
        let served = [(); 3].map(|()| ServedConnection::new(None));
        let [relayed, direct, other] = served.each_ref().map(ServedConnection::connection);
        let explained = || [&relayed, &direct, &other].map(|each| changes.may_explain_break(each));
        changes.on_relayed(&relayed, direct.id());
        changes.on_relayed(&relayed, other.id());
        assert_eq!(explained(), [true, true, false]);
        drop(served);
        assert_eq!(explained(), [true, false, false]);
        assert!(changes.lock().is_empty());
    }
}
