//! Knows the connections that their clients are about to replace.
//!
//! That needs no trust: a false report only leaves the client's own sessions their full TTL, because only a
//! connection's own client knows its random id.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_host::Connection;
use quorate_server::limits::CLIENT_CONNECTIONS_MAX;
use tokio::time::Instant;

/// Longer than a client waits between the trial of a new connection and closing the old one.
const ANNOUNCEMENT_TTL: Duration = Duration::from_secs(15);

/// The ids of the connections, oldest first, each with the end of its announcement.
#[derive(Default)]
pub(super) struct PathChanges(VecDeque<(u64, Instant)>);

impl PathChanges {
    pub(super) fn announce(&mut self, replaced: u64) {
        if self.0.len() == CLIENT_CONNECTIONS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((replaced, Instant::now() + ANNOUNCEMENT_TTL));
    }

    pub(super) fn is_announced(&self, connection: &Connection) -> bool {
        let now = Instant::now();
        let mut valid = self.0.iter().rev().take_while(|(_, until)| now < *until);
        valid.any(|(id, _)| *id == connection.id())
    }
}

#[cfg(test)]
mod tests {
    use quorate_host::ServedConnection;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_announced_replacement_expires() {
        let (mut changes, served) = (PathChanges::default(), ServedConnection::new(None));
        changes.announce(served.connection().id());
        assert!(changes.is_announced(&served.connection()));
        tokio::time::advance(ANNOUNCEMENT_TTL).await;
        assert!(!changes.is_announced(&served.connection()));
    }
}
