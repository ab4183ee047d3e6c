//! Checks the grants of an elected role: no two overlap, and their fencing tokens increase.

use std::time::Duration;

#[derive(Debug, Default)]
pub(crate) struct GrantChecker {
    /// The latest token, and until when its holder may act.
    latest: (u64, Duration),
    pub(crate) count: u32,
    pub(crate) renewed_at: Duration,
}

impl GrantChecker {
    /// Records that a candidate got or renewed a grant.
    pub(crate) fn record(&mut self, token: u64, now: Duration, deadline: Duration) -> Result<(), String> {
        let (previous, previous_deadline) = std::mem::replace(&mut self.latest, (token, deadline));
        self.count += u32::from(token != previous);
        self.renewed_at = now;
        if token < previous {
            return Err(format!("the role's token {token} was held after {previous}"));
        }
        if token > previous && now < previous_deadline {
            return Err(format!(
                "the role was granted at {now:?}, but its holder may act until {previous_deadline:?}"
            ));
        }
        Ok(())
    }

    pub(crate) fn record_release(&mut self, token: u64) {
        if self.latest.0 == token {
            self.latest.1 = Duration::ZERO;
        }
    }
}

/// Returns whether the checker gives the right results for a known history.
pub(crate) fn passes_self_test() -> bool {
    let second = Duration::from_secs;
    let mut grants = GrantChecker::default();
    let history = [(1, 0), (1, 1), (2, 3), (3, 4), (2, 9)];
    let verdicts = history.map(|(token, now)| grants.record(token, second(now), second(now + 2)).is_ok());
    verdicts == [true, true, true, false, false]
}
