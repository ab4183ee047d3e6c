//! Queues this replica's reports to the leader about the connections of lease holders. The leader revokes a
//! lease one grace period after its holder's connection breaks.
//!
//! A report is retried until a leader has received it, or [`UNSENT_MAX`] has passed. A new leader is sent the
//! reports that may still matter: a break (`Disconnected`) until its grace period is certainly over, and a
//! reconnect for as long as any replica may still report an earlier break. Reports in flight during the
//! leader change are resent too.
//!
//! Times are durations since an arbitrary start, so this module needs no clock.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_replica::HolderEventKind;

use crate::limits::HOLDER_EVENTS_MAX;

/// A report that no leader has received for this long is out of date, and is dropped.
const UNSENT_MAX: Duration = Duration::from_secs(30);
const RETRY_AFTER: Duration = Duration::from_millis(20);
/// This long after the grace period, the leader has certainly acted on a break.
const GRACE_MARGIN: Duration = Duration::from_secs(1);

/// An event on a lease holder's connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) connection: u64,
    pub(super) host: u64,
    pub(super) at: Duration,
    pub(super) what: HolderEventKind,
}

#[derive(Debug)]
pub(super) struct Outbox {
    grace: Duration,
    /// How long the report of a reconnect is kept.
    retention: Duration,
    items: BTreeMap<u64, Item>,
    next_id: u64,
}

#[derive(Debug)]
struct Item {
    report: Report,
    /// The earliest time to send the report.
    due: Duration,
    state: SendState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SendState {
    Pending,
    /// `is_stale` is true if the leader has changed since the report was sent.
    InFlight {
        is_stale: bool,
    },
    Delivered(Duration), // The time of the delivery.
}

impl Outbox {
    pub(super) fn new(grace: Duration, retention: Duration) -> Self {
        Self {
            grace,
            retention,
            items: BTreeMap::new(),
            next_id: 0,
        }
    }

    /// Adds a report to send no earlier than `due`. If the outbox is full, drops it and returns false.
    pub(super) fn put(&mut self, report: Report, due: Duration) -> bool {
        if self.items.len() >= HOLDER_EVENTS_MAX {
            return false;
        }
        let item = Item {
            report,
            due,
            state: SendState::Pending,
        };
        self.items.insert(self.next_id, item);
        self.next_id += 1;
        true
    }

    /// Marks up to `max` due reports as in flight, and returns them with their ids.
    pub(super) fn take(&mut self, now: Duration, max: usize) -> Vec<(u64, Report)> {
        let is_due = |item: &Item| item.state == SendState::Pending && item.due <= now;
        let due = self.items.iter_mut().filter(|(_, item)| is_due(item)).take(max);
        let take = |(id, item): (&u64, &mut Item)| {
            item.state = SendState::InFlight { is_stale: false };
            (*id, item.report)
        };
        due.map(take).collect()
    }

    pub(super) fn record_result(&mut self, id: u64, is_delivered: bool, now: Duration) {
        let Some(item) = self.items.get_mut(&id) else {
            return;
        };
        // Drop a delivered `Renewed` report, which binds a lease to a connection: the next leader is sent the
        // bindings that exist by then.
        let is_done = is_delivered && item.state == (SendState::InFlight { is_stale: false });
        if is_done && matches!(item.report.what, HolderEventKind::Renewed(_)) {
            self.items.remove(&id);
            return;
        }
        item.state = match (item.state, is_delivered) {
            (SendState::InFlight { is_stale: false }, true) => SendState::Delivered(now),
            (SendState::InFlight { is_stale: true }, true) => SendState::Pending,
            (state, true) => state,
            (_, false) => {
                item.due = item.due.max(now + RETRY_AFTER);
                SendState::Pending
            }
        };
    }

    /// Marks the reports for resending to a new leader. Drops `Renewed` reports, which the caller adds again.
    pub(super) fn on_leader_change(&mut self) {
        self.items
            .retain(|_, item| !matches!(item.report.what, HolderEventKind::Renewed(_)));
        for item in self.items.values_mut() {
            item.state = match item.state {
                SendState::InFlight { .. } => SendState::InFlight { is_stale: true },
                SendState::Pending | SendState::Delivered(_) => SendState::Pending,
            };
        }
    }

    /// Drops all `Disconnected` reports, so that they are not sent or resent.
    pub(super) fn withdraw_breaks(&mut self) {
        self.items
            .retain(|_, item| !matches!(item.report.what, HolderEventKind::Disconnected(_)));
    }

    pub(super) fn sweep(&mut self, now: Duration) {
        let (grace, retention) = (self.grace, self.retention);
        self.items.retain(|_, item| {
            let expires_at = |delivered_at: Duration| match item.report.what {
                HolderEventKind::Renewed(_) => delivered_at,
                HolderEventKind::Disconnected(_) => delivered_at + grace + GRACE_MARGIN,
                HolderEventKind::Reconnected => item.report.at + retention,
            };
            match item.state {
                SendState::Delivered(delivered_at) => now < expires_at(delivered_at),
                SendState::Pending | SendState::InFlight { .. } => {
                    now < item.due.max(item.report.at) + UNSENT_MAX
                }
            }
        });
    }

    pub(super) fn next_due(&self) -> Option<Duration> {
        let pending = self
            .items
            .values()
            .filter(|item| item.state == SendState::Pending);
        pending.map(|item| item.due).min()
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.items.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACE: Duration = Duration::from_secs(1);
    const RETENTION: Duration = Duration::from_secs(16);
    const DISCONNECTED: HolderEventKind = HolderEventKind::Disconnected(7);
    const RENEWED: HolderEventKind = HolderEventKind::Renewed(7);
    const RECONNECTED: HolderEventKind = HolderEventKind::Reconnected;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn outbox(what: HolderEventKind, due: u64) -> Outbox {
        let mut outbox = Outbox::new(GRACE, RETENTION);
        let report = Report {
            connection: 1,
            host: 2,
            at: ms(100),
            what,
        };
        assert!(outbox.put(report, ms(due)));
        outbox
    }

    fn take(outbox: &mut Outbox, now: u64) -> Vec<u64> {
        let taken = outbox.take(ms(now), 10);
        taken.into_iter().map(|(id, _)| id).collect()
    }

    #[test]
    fn a_report_is_sent_when_due_and_retried_until_delivered() {
        let mut outbox = outbox(DISCONNECTED, 10_100);
        assert_eq!(outbox.next_due(), Some(ms(10_100)));
        assert_eq!(take(&mut outbox, 10_099), [0_u64; 0]);
        assert_eq!(take(&mut outbox, 10_100), [0]);
        assert_eq!(take(&mut outbox, 10_100), [0_u64; 0], "the report is in flight");
        outbox.record_result(0, false, ms(10_200));
        assert_eq!(outbox.next_due(), Some(ms(10_200) + RETRY_AFTER));
        assert_eq!(take(&mut outbox, 10_300), [0]);
        outbox.record_result(0, true, ms(10_300));
        assert_eq!((take(&mut outbox, 10_400), outbox.next_due()), (vec![], None));
    }

    #[test]
    fn recent_reports_are_resent_to_a_new_leader() {
        // The report is delivered at 200 ms. A case has the leader change time, and whether it is resent.
        let cases = [
            ("a recent break", DISCONNECTED, 2_199, true),
            ("a break past its grace period", DISCONNECTED, 2_200, false),
            ("a recent reconnect", RECONNECTED, 16_099, true),
            ("an old reconnect", RECONNECTED, 16_100, false),
            ("a renewal, which the caller adds again", RENEWED, 200, false),
        ];
        for (name, what, change_ms, want) in cases {
            let mut outbox = outbox(what, 100);
            assert_eq!(take(&mut outbox, 200), [0], "{name}");
            outbox.record_result(0, true, ms(200));
            outbox.sweep(ms(change_ms));
            outbox.on_leader_change();
            assert_eq!(!take(&mut outbox, change_ms).is_empty(), want, "{name}");
        }
    }

    #[test]
    fn a_report_in_flight_during_a_leader_change_is_resent() {
        let mut outbox = outbox(DISCONNECTED, 100);
        assert_eq!(take(&mut outbox, 100), [0]);
        outbox.on_leader_change();
        assert_eq!(take(&mut outbox, 150), [0_u64; 0]);
        outbox.record_result(0, true, ms(150));
        assert_eq!(take(&mut outbox, 150), [0]);
        outbox.record_result(0, true, ms(160));
        assert_eq!(take(&mut outbox, 200), [0_u64; 0]);
    }

    #[test]
    fn an_undelivered_report_expires() {
        let mut outbox = outbox(DISCONNECTED, 10_000);
        outbox.sweep(ms(39_999));
        assert_eq!(outbox.len(), 1);
        outbox.sweep(ms(40_000));
        assert_eq!(outbox.len(), 0);
        outbox.record_result(0, true, ms(40_000));
        assert_eq!(outbox.len(), 0);
    }

    #[test]
    fn a_full_outbox_drops_new_reports() {
        let mut outbox = outbox(DISCONNECTED, 0);
        let report = outbox.take(ms(0), 1)[0].1;
        for _ in 1..HOLDER_EVENTS_MAX {
            assert!(outbox.put(report, ms(0)));
        }
        assert!(!outbox.put(report, ms(0)));
        assert_eq!(outbox.len(), HOLDER_EVENTS_MAX);
        assert_eq!(outbox.take(ms(0), 100).len(), 100, "at most `max` reports");
    }
}
