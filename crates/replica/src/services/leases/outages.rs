//! The time in which a leader could confirm no renewal, because it was paused or had no majority. That time
//! does not count against leases or sessions. Times are durations since an arbitrary start. No I/O.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

/// The interval between the leader's checks that it can confirm its leadership.
pub(super) const CONFIRM_INTERVAL: Duration = Duration::from_millis(250);
/// An outage begins this long after a confirmation. Leases thus still expire if every confirmation is slow.
const OUTAGE_AFTER: Duration = Duration::from_millis(400);
/// Older outages are dropped, and extend no lease.
const OUTAGES_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Outages {
    last_confirmed: Option<Duration>,
    /// The latest first.
    ended: VecDeque<Range<Duration>>,
    ended_total: Duration,
}

impl Outages {
    pub(super) fn on_confirmed(&mut self, now: Duration) {
        if let Some(outage) = self.current(now) {
            self.ended_total += outage.end - outage.start;
            self.ended.push_front(outage);
            self.ended.truncate(OUTAGES_MAX);
        }
        self.last_confirmed = Some(now);
    }

    fn current(&self, now: Duration) -> Option<Range<Duration>> {
        Some(self.last_confirmed? + OUTAGE_AFTER..now).filter(|outage| !outage.is_empty())
    }

    /// The total length of the outages between `start` and `now`.
    pub(super) fn since(&self, start: Duration, now: Duration) -> Duration {
        let outages = self.current(now).into_iter().chain(self.ended.iter().cloned());
        let later = outages.take_while(|outage| outage.end > start);
        later.map(|outage| outage.end - outage.start.max(start)).sum()
    }

    /// A clock that stops during outages. It never runs faster than `now`.
    pub(super) fn uptime(&self, now: Duration) -> Duration {
        let until = self.current(now).map_or(now, |outage| outage.start);
        until.saturating_sub(self.ended_total)
    }
}
