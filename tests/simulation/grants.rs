//! Checks the grants of a role (a leased, exclusive lock): no two overlap, and their fencing tokens increase.

use std::time::Duration;

#[derive(Debug, Default)]
pub(crate) struct Grants {
    /// The latest token, and until when its holder may act.
    latest: (u64, Duration),
    pub(crate) count: u32,
    pub(crate) renewed_at: Duration,
}

impl Grants {
    /// Records that a candidate got or renewed a grant.
    pub(crate) fn record(&mut self, token: u64, now: Duration, deadline: Duration) -> Result<(), String> {
        let (previous, until) = std::mem::replace(&mut self.latest, (token, deadline));
        self.count += u32::from(token != previous);
        self.renewed_at = now;
        if token < previous {
            return Err(format!("the role's token {token} was held after {previous}"));
        }
        if token > previous && now < until {
            return Err(format!(
                "the role was granted at {now:?}, but its holder may act until {until:?}"
            ));
        }
        Ok(())
    }

    pub(crate) fn released(&mut self, token: u64) {
        if self.latest.0 == token {
            self.latest.1 = Duration::ZERO;
        }
    }
}

/// Returns whether the checker gives the right results for a known history.
pub(crate) fn passes_self_test() -> bool {
    let second = Duration::from_secs;
    let mut grants = Grants::default();
    let history = [(1, 0), (1, 1), (2, 3), (3, 4), (2, 9)];
    let verdicts = history.map(|(token, now)| grants.record(token, second(now), second(now + 2)).is_ok());
    verdicts == [true, true, true, false, false]
}
