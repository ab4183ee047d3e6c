//! Decides how much disk space a replica needs, and holds the result for the rest of the replica. No I/O.

pub(crate) mod account;
#[cfg(test)]
mod workloads;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::ArcSwapOption;
use tokio::sync::{Mutex, MutexGuard, watch};

use account::DiskVerdict;

/// Whether writes that add data must be rejected. `voters` tells of each whether it is short; `None` if it is down.
///
/// Only the leader counts a voter that is down as one without room: a follower may lack a link that the leader has.
pub(crate) fn majority_lacks_room(voters: &[Option<bool>], is_leader: bool) -> bool {
    let has_room = |is_short: &&Option<bool>| !is_short.unwrap_or(is_leader);
    voters.contains(&Some(true)) && voters.iter().filter(has_room).count() <= voters.len() / 2
}

/// Without a monitor, no replica is short, and no write waits.
pub(crate) struct DiskGauge {
    pub(crate) verdict: ArcSwapOption<DiskVerdict>,
    /// See [`majority_lacks_room`].
    pub(crate) alarm: AtomicBool,
    /// What is left of [`DiskPlan::log_allowance`](account::DiskPlan::log_allowance).
    log_allowance: watch::Sender<u64>,
    /// Held while the replica writes a snapshot. The account has room for only one.
    snapshot_lock: Mutex<()>,
    /// The estimated size of the last snapshot that took the lock.
    snapshot_bytes: AtomicU64,
}

impl Default for DiskGauge {
    fn default() -> Self {
        Self {
            verdict: ArcSwapOption::empty(),
            alarm: AtomicBool::new(false),
            log_allowance: watch::Sender::new(u64::MAX),
            snapshot_lock: Mutex::new(()),
            snapshot_bytes: AtomicU64::new(0),
        }
    }
}

impl DiskGauge {
    /// `None` if the size of the volume is unknown.
    pub(crate) fn verdict(&self) -> Option<DiskVerdict> {
        self.verdict.load().as_deref().copied()
    }

    pub(crate) fn is_short(&self) -> bool {
        self.verdict().is_some_and(|verdict| verdict.is_short)
    }

    pub(crate) fn has_alarm(&self) -> bool {
        self.alarm.load(Ordering::Relaxed)
    }

    /// Waits for any other snapshot. One of about `bytes` then counts as running until the guard is dropped.
    pub(crate) async fn begin_snapshot(&self, bytes: u64) -> MutexGuard<'_, ()> {
        let guard = self.snapshot_lock.lock().await;
        self.snapshot_bytes.store(bytes, Ordering::Relaxed);
        guard
    }

    /// The estimated size of the snapshot that is being written.
    pub(crate) fn running_snapshot(&self) -> Option<u64> {
        let is_running = self.snapshot_lock.try_lock().is_err();
        is_running.then(|| self.snapshot_bytes.load(Ordering::Relaxed))
    }

    pub(crate) fn set_log_allowance(&self, bytes: u64) {
        self.log_allowance.send_replace(bytes);
    }

    pub(crate) fn log_may_grow(&self) -> bool {
        *self.log_allowance.borrow() > 0
    }

    /// Waits until [`Self::log_may_grow`], which takes at most one snapshot and one measurement.
    pub(crate) async fn wait_until_log_may_grow(&self) {
        if !self.log_may_grow() {
            // The sender is in `self`, so this cannot fail.
            let _ = self.log_allowance.subscribe().wait_for(|bytes| *bytes > 0).await;
        }
    }

    /// Counts `bytes` that go to the log, and returns [`Self::log_may_grow`].
    pub(crate) fn count_log_growth(&self, bytes: usize) -> bool {
        let mut may_grow = true;
        self.log_allowance.send_if_modified(|left| {
            *left = left.saturating_sub(bytes as u64);
            may_grow = *left > 0;
            // No task waits for a smaller allowance.
            false
        });
        may_grow
    }
}

/// `helm test` recognizes this warning by its first words.
pub(crate) const ALARM_WARNING: &str = "puts are rejected, like all writes that add data, because no majority of the \
    replicas has disk space; free space on their volumes, or grow them";

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn the_log_waits_once_it_has_used_its_allowance() {
        let gauge = DiskGauge::default();
        assert!(gauge.count_log_growth(1 << 30));
        gauge.set_log_allowance(100);
        assert_eq!([60, 60].map(|bytes| gauge.count_log_growth(bytes)), [true, false]);
        let mut waiting = pin!(gauge.wait_until_log_may_grow());
        gauge.set_log_allowance(0);
        assert_eq!(waiting.as_mut().now_or_never(), None);
        gauge.set_log_allowance(1);
        assert_eq!(waiting.now_or_never(), Some(()));
    }

    #[test]
    fn only_a_majority_without_room_stops_new_data() {
        let (room, short, down) = (Some(false), Some(true), None);
        // The results are those of the leader and of a follower.
        let cases: [(&[Option<bool>], [bool; 2]); 7] = [
            (&[room], [false; 2]),
            (&[short], [true; 2]),
            (&[short, room, room], [false; 2]),
            (&[short, short, room], [true; 2]),
            (&[short, down, room], [true, false]),
            (&[down, down, room], [false; 2]),
            (&[short, down, room, room, room], [false; 2]),
        ];
        for (voters, want) in cases {
            assert_eq!(
                [true, false].map(|leads| majority_lacks_room(voters, leads)),
                want,
                "{voters:?}"
            );
        }
    }
}
