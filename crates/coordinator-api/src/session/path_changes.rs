//! Knows the connections whose end says nothing about their workers: relayed ones, and those that they replace.
//!
//! The client reports both. That needs no trust: a false report only leaves its own sessions their full TTL,
//! because only a connection's own client knows its random id.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_host::Connection;
use tokio::time::Instant;

/// Longer than a client waits between the trial of a new connection and closing the old one.
const ANNOUNCEMENT_TTL: Duration = Duration::from_secs(15);
const ANNOUNCEMENTS_MAX: usize = 4_096;

#[derive(Debug, Default)]
pub(crate) struct PathChanges {
    /// The ids of a replaced connection and of its replacement, for each open relayed connection.
    relayed: Mutex<BTreeSet<(u64, u64)>>,
    /// The connections that their clients are about to replace in another way, oldest first.
    announced: Mutex<VecDeque<(u64, Instant)>>,
}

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

    pub(crate) fn on_announced(&self, replaced: u64) {
        let mut announced = self.announced.lock().unwrap_or_else(PoisonError::into_inner);
        if announced.len() == ANNOUNCEMENTS_MAX {
            announced.pop_front();
        }
        announced.push_back((replaced, Instant::now() + ANNOUNCEMENT_TTL));
    }

    fn is_announced(&self, connection: &Connection) -> bool {
        let (announced, now) = (
            self.announced.lock().unwrap_or_else(PoisonError::into_inner),
            Instant::now(),
        );
        let mut valid = announced.iter().rev().take_while(|(_, until)| now < *until);
        valid.any(|(id, _)| *id == connection.id())
    }

    /// Whether a stream on `connection` can break although its worker lives and reaches the cluster.
    pub(super) fn may_explain_break(&self, connection: &Connection) -> bool {
        let replacements = (connection.id(), 0)..=(connection.id(), u64::MAX);
        connection.is_relayed()
            || self.lock().range(replacements).next().is_some()
            || self.is_announced(connection)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<(u64, u64)>> {
        self.relayed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use quorate_host::ServedConnection;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_announced_replacement_expires() {
        let (changes, served) = (PathChanges::default(), ServedConnection::new(None));
        changes.on_announced(served.connection().id());
        assert!(changes.may_explain_break(&served.connection()));
        tokio::time::advance(ANNOUNCEMENT_TTL).await;
        assert!(!changes.may_explain_break(&served.connection()));
    }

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
