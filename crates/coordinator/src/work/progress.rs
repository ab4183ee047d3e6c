//! How a worker's session advances, so that the planner finds a hang without scanning assignments.

use quorate_format::v1;
use quorate_state::stored_struct;
use quorate_types::LogTime;

use super::item::WorkKind;

/// The progress of a worker's current session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WorkerProgress {
    /// The number of assignments that [await a report](crate::Assignment::is_pending).
    pub pending: u64,
    /// When `pending` last rose from zero, or fell to it.
    pub busy_since: LogTime,
    /// The worker's last report of an outcome, plus the time for which it has been idle since.
    pub advanced_at: LogTime,
    /// The longest recent wait for a success.
    pub slowest_ms: u64,
    /// The session's first success; `None` if that was below feature level 13.
    pub first_success_at: Option<LogTime>,
    /// The [throttled](crate::WorkState::is_throttled) items that have become ready since the last failure.
    pub recovered: u64,
    channel_success_at: Option<LogTime>,
    segment_success_at: Option<LogTime>,
}

impl WorkerProgress {
    /// When the session last loaded or built an item of this kind.
    pub fn succeeded_at(&self, kind: WorkKind) -> Option<LogTime> {
        if kind.is_channel() {
            self.channel_success_at
        } else {
            self.segment_success_at
        }
    }

    /// Whether the session has loaded or built anything.
    pub fn has_succeeded(&self) -> bool {
        self.channel_success_at.or(self.segment_success_at).is_some()
    }

    /// Changes the number of pending assignments.
    pub fn add_pending(&mut self, change: i64, now: LogTime) {
        let pending = self.pending.saturating_add_signed(change);
        if self.pending == 0 && pending > 0 {
            // The wait continues, or a hung worker would escape whenever its work is dropped.
            let waited_ms = self.busy_since.0.saturating_sub(self.advanced_at.0);
            self.advanced_at = LogTime(now.0.saturating_sub(waited_ms));
        }
        if (self.pending == 0) != (pending == 0) {
            self.busy_since = now;
        }
        self.pending = pending;
    }

    pub(crate) fn record_success(&mut self, kind: WorkKind, now: LogTime) {
        let waited_ms = now.0.saturating_sub(self.advanced_at.0);
        if self.pending > 0 && waited_ms > 0 {
            self.slowest_ms = waited_ms.max(self.slowest_ms - self.slowest_ms / 8);
        }
        self.advanced_at = now;
        if kind.is_channel() {
            self.channel_success_at = Some(now);
        } else {
            self.segment_success_at = Some(now);
        }
    }
}

stored_struct! {
    WorkerProgress <=> v1::WorkerProgress {
        pending, slowest_ms, recovered;
        first_success_at_ms: first_success_at,
        busy_since_ms: busy_since, advanced_at_ms: advanced_at,
        channel_success_at_ms: channel_success_at, segment_success_at_ms: segment_success_at
    }
}
