//! Logs why the liveness link cannot reach a peer, without a line for each dial.

use std::time::Duration;

use quorate_types::Member;
use tokio::time::Instant;

/// A peer that restarts is usually back by then.
const WARN_AFTER: Duration = Duration::from_secs(5);
const WARN_EVERY: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct OutageLog {
    since: Option<Instant>,
    warned_at: Option<Instant>,
}

impl OutageLog {
    pub(super) fn record_failure(&mut self, peer: &Member, why: &str) {
        if self.is_due() {
            let address = &peer.liveness_address;
            tracing::warn!(%peer, address, why, "cannot reach a peer");
        }
    }

    pub(super) fn record_success(&mut self, peer: &Member) {
        if std::mem::take(self).warned_at.is_some() {
            tracing::info!(%peer, "reached the peer");
        }
    }

    fn is_due(&mut self) -> bool {
        let since = *self.since.get_or_insert_with(Instant::now);
        let is_due =
            since.elapsed() >= WARN_AFTER && self.warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY);
        if is_due {
            self.warned_at = Some(Instant::now());
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_long_outage_is_logged_soon_and_then_rarely() {
        let mut log = OutageLog::default();
        for (seconds, want) in [(4, &[][..]), (700, &[5, 305, 605]), (6, &[5])] {
            let mut logged = Vec::new();
            for second in 0..seconds {
                logged.extend(log.is_due().then_some(second));
                tokio::time::advance(Duration::from_secs(1)).await;
            }
            assert_eq!(logged, want);
            log.record_success(&Member::default());
        }
    }
}
