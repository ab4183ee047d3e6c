//! Detects that most of many sessions have lost their streams at once, as when a load balancer restarts.
//!
//! It counts sessions and not connections, because a proxy can put all sessions on one connection.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_coordinator::LeaseId;
use tokio::time::Instant;

const WINDOW: Duration = Duration::from_millis(500);
const SESSIONS_MIN: usize = 4;

/// The breaks within the last [`WINDOW`], at most one for each session.
#[derive(Debug, Default)]
pub(super) struct MassBreaks {
    /// Oldest first, each with the number of sessions before it.
    recent: VecDeque<(Instant, LeaseId, usize)>,
    is_path_blamed: BTreeMap<LeaseId, bool>,
}

impl MassBreaks {
    /// Records a break among `sessions`. Returns the sessions whose breaks are blamed on the path from now on.
    pub(super) fn record(&mut self, session: LeaseId, sessions: usize) -> Vec<LeaseId> {
        while let Some(&(at, oldest, _)) = self.recent.front()
            && at.elapsed() > WINDOW
        {
            self.recent.pop_front();
            self.is_path_blamed.remove(&oldest);
        }
        self.is_path_blamed.entry(session).or_insert_with(|| {
            self.recent.push_back((Instant::now(), session, sessions));
            false
        });
        let sessions_before = self
            .recent
            .front()
            .map_or(sessions, |(.., before)| sessions.max(*before));
        if self.recent.len() < SESSIONS_MIN || 2 * self.recent.len() <= sessions_before {
            return Vec::new();
        }
        let newest_first = self.recent.iter().rev().map(|(_, session, _)| *session);
        newest_first
            .take_while(|session| self.is_path_blamed.insert(*session, true) == Some(false))
            .collect()
    }

    pub(super) fn blames_path(&self, session: LeaseId) -> bool {
        self.is_path_blamed.get(&session) == Some(&true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_path_is_blamed_only_for_most_of_many_sessions_at_once() {
        for (name, streams, broken, apart_ms, want) in [
            ("the only proxy", 12, 12, 1, 12),
            ("two of three proxies", 12, 8, 1, 8),
            ("one of two proxies or hosts", 12, 6, 1, 0),
            ("one worker of two", 2, 1, 1, 0),
            ("three workers of three", 3, 3, 1, 0),
            ("one worker after the other", 12, 12, 200, 0),
        ] {
            let (mut breaks, mut blamed) = (MassBreaks::default(), 0);
            for number in 0..broken {
                blamed += breaks.record(LeaseId(number as u64), streams - number).len();
                tokio::time::advance(Duration::from_millis(apart_ms)).await;
            }
            assert_eq!(
                (blamed, breaks.blames_path(LeaseId(0))),
                (want, want > 0),
                "{name}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_that_breaks_repeatedly_counts_once() {
        let mut breaks = MassBreaks::default();
        assert!((0..10).all(|_| breaks.record(LeaseId(1), 2).is_empty()));
    }
}
