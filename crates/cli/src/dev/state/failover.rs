//! Measures one leader change for `quorate dev`: its reason, its steps, and how long clients waited.
//!
//! The steps are the election's phases and the acknowledgement that ends the write outage. A failover is
//! *finalized* once its measurements are complete.

use std::time::Duration;

use quorate_client::v1;

use super::load::{AckInterval, RequestStats};
use crate::dev::event::{Action, LeaderTerm};
use crate::dev::format::format_duration;
use crate::dev::monotonic_time::MonotonicTime;

/// After the new leader is known, wait at least this long for writes to resume before finalizing.
const FINALIZE_DELAY_MIN: Duration = Duration::from_millis(400);
/// An outage that begins more than this after the new leader is known does not belong to the failover.
const OUTAGE_BEGINS_WITHIN: Duration = Duration::from_millis(50);
/// How long to wait for the new leader to report its election.
const ELECTION_REPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// A failover is finalized this long after the new leader is known, even if no write is acknowledged.
const FINALIZE_TIMEOUT: Duration = Duration::from_secs(10);
/// If no user action caused the failover, outages that ended more than this long before the new leader was
/// known are ignored.
const LOOK_BACK: Duration = Duration::from_secs(2);

#[derive(Debug, Clone)]
pub(in crate::dev) struct Failover {
    pub(in crate::dev) old_leader_id: u64,
    pub(in crate::dev) to: LeaderTerm,
    pub(in crate::dev) leader_seen_at: MonotonicTime,
    /// The user's action that caused the change, and its time.
    pub(in crate::dev) cause: Option<(MonotonicTime, Action)>,
    pub(in crate::dev) election: Option<Election>,
    /// The longest time between acknowledged writes. Set when the failover is finalized.
    pub(in crate::dev) outage: Option<AckInterval>,
    pub(in crate::dev) finalized_at: Option<MonotonicTime>,
    pub(super) sessions_lost_before: u64,
    pub(in crate::dev) sessions_lost: u64,
    /// Without simulated writes, there is no outage to measure.
    pub(super) has_load: bool,
    /// The leader changed again before this failover was finalized.
    superseded: bool,
    /// Only outages that end after this time count.
    window_start: MonotonicTime,
}

/// An election, as the new leader's status reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::dev) struct Election {
    pub(in crate::dev) reason: v1::LeaderChangeReason,
    /// The election's duration, from the new leader's first sign that the old leader was gone.
    pub(in crate::dev) duration: Duration,
    /// The name and time of each phase.
    pub(in crate::dev) phases: Vec<(String, MonotonicTime)>,
}

impl Election {
    pub(super) fn from_proto(change: &v1::LeaderChange) -> Self {
        let phase = |phase: &v1::Phase| (phase.name.clone(), MonotonicTime(phase.monotonic_ns));
        Self {
            reason: change.reason(),
            duration: Duration::from_micros(change.took_us),
            phases: change.phases.iter().map(phase).collect(),
        }
    }
}

impl Failover {
    pub(super) fn new(
        old_leader_id: u64,
        to: LeaderTerm,
        leader_seen_at: MonotonicTime,
        cause: Option<(MonotonicTime, Action)>,
        previous_finalized_at: Option<MonotonicTime>,
    ) -> Self {
        let earliest = cause.map_or(leader_seen_at.minus(LOOK_BACK), |(at, _)| at);
        Self {
            old_leader_id,
            to,
            leader_seen_at,
            cause,
            election: None,
            outage: None,
            finalized_at: None,
            sessions_lost_before: 0,
            sessions_lost: 0,
            has_load: true,
            superseded: false,
            window_start: earliest.max(previous_finalized_at.unwrap_or_default()),
        }
    }

    /// Finalizes the failover if its measurements are complete or overdue. Returns true if this call did so.
    pub(super) fn try_finalize(&mut self, now: MonotonicTime, load: &RequestStats) -> bool {
        if self.finalized_at.is_some() {
            return false;
        }
        let elapsed = now.since(self.leader_seen_at);
        let acknowledged = load
            .last_acknowledged
            .is_some_and(|last| last > self.leader_seen_at);
        let is_reported = self.election.is_some() || elapsed >= ELECTION_REPORT_TIMEOUT;
        let is_measured = acknowledged || !self.has_load;
        if (is_measured && is_reported && elapsed >= FINALIZE_DELAY_MIN) || elapsed >= FINALIZE_TIMEOUT {
            self.finalize(now, load);
            return true;
        }
        false
    }

    /// Finalizes the failover early, because the leader has changed again.
    pub(super) fn supersede(&mut self, now: MonotonicTime, load: &RequestStats) {
        self.finalize(now, load);
        self.superseded = true;
    }

    fn finalize(&mut self, now: MonotonicTime, load: &RequestStats) {
        self.outage =
            load.longest_interval(self.window_start, self.leader_seen_at.plus(OUTAGE_BEGINS_WITHIN));
        self.finalized_at = Some(now);
    }

    /// The reason in one word: the one that the new leader reported, or else the user's action.
    pub(in crate::dev) fn reason(&self) -> &'static str {
        use v1::LeaderChangeReason as Reason;
        match self.election.as_ref().map(|election| election.reason) {
            None | Some(Reason::Unspecified) => {
                let action = self.cause.filter(|_| self.finalized_at.is_some());
                action.map_or("reason unknown", |(_, action)| action_name(action))
            }
            Some(Reason::Formation) => "formation",
            Some(Reason::Crash) => "crash",
            Some(Reason::Timeout) => "timeout",
            Some(Reason::Transfer) => "transfer",
        }
    }

    pub(in crate::dev) fn outage_text(&self) -> String {
        match (self.outage, self.finalized_at) {
            (Some(outage), _) => format!(
                "clients waited {} between two acknowledged writes",
                format_duration(outage.length)
            ),
            (None, _) if !self.has_load => "the outage is not measured with --empty".to_owned(),
            (None, None) => "measuring how long clients wait".to_owned(),
            (None, Some(_)) if self.superseded => "the leader changed again before writes resumed".to_owned(),
            (None, Some(_)) => "no writes were acknowledged around this time".to_owned(),
        }
    }

    /// Lists each step with its delay since the user's action, or else since the first step. May be empty.
    pub(in crate::dev) fn steps_text(&self) -> String {
        let phases = self.election.iter().flat_map(|election| &election.phases);
        let mut steps: Vec<(&str, MonotonicTime)> = phases.map(|(name, at)| (name.as_str(), *at)).collect();
        if let Some(outage) = self.outage {
            steps.push(("acknowledged", outage.end));
        }
        let origin = match self.cause {
            Some((at, action)) => Some((action_name(action), at)),
            None => steps.first().copied(),
        };
        let Some((first, origin)) = origin else {
            return String::new();
        };
        // Steps before the origin belong to an earlier election attempt, so skip them.
        let later = steps.into_iter().filter(|(_, at)| *at > origin);
        let texts: Vec<String> = later
            .map(|(name, at)| format!("{name} {}", ms(at.since(origin))))
            .collect();
        if texts.is_empty() {
            String::new()
        } else {
            format!("{first} -> {} ms", texts.join(", "))
        }
    }
}

fn action_name(action: Action) -> &'static str {
    match action {
        Action::Kill => "kill",
        Action::Pause => "pause",
        Action::Resume => "resume",
        Action::Terminate => "stop",
        Action::Start => "start",
        Action::Transfer => "transfer",
    }
}

fn ms(duration: Duration) -> String {
    let ms = duration.as_secs_f64() * 1e3;
    if ms < 99.95 {
        format!("{ms:.1}")
    } else {
        format!("{ms:.0}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(us: u64) -> MonotonicTime {
        MonotonicTime(us * 1_000)
    }

    fn failover(cause: Option<(MonotonicTime, Action)>) -> Failover {
        Failover::new(1, LeaderTerm { node: 2, term: 3 }, at(5_012_000), cause, None)
    }

    fn election() -> Election {
        let phases = [
            ("candidate", 4_000_000),
            ("detected", 5_001_200),
            ("elected", 5_008_000),
        ];
        Election {
            reason: v1::LeaderChangeReason::Crash,
            duration: Duration::from_millis(9),
            phases: phases.map(|(name, us)| (name.to_owned(), at(us))).to_vec(),
        }
    }

    fn acknowledged(us: &[u64]) -> RequestStats {
        let mut load = RequestStats::default();
        for us in us {
            load.acknowledge(at(*us));
        }
        load
    }

    #[test]
    fn is_finalized_once_writes_resume_and_the_leader_reports_its_election() {
        let resumed = acknowledged(&[4_995_000, 5_013_000, 5_018_000]);
        let stalled = acknowledged(&[4_995_000]);
        let cases = [
            ("too soon to finalize", &resumed, true, 5_100_000, false),
            ("400 ms after the election", &resumed, true, 5_412_000, true),
            (
                "the leader has not reported yet",
                &resumed,
                false,
                5_412_000,
                false,
            ),
            ("the leader never reports", &resumed, false, 8_012_000, true),
            ("no write is acknowledged", &stalled, true, 8_012_000, false),
            ("FINALIZE_TIMEOUT elapsed", &stalled, true, 15_012_000, true),
        ];
        for (name, load, is_reported, now, want) in cases {
            let mut failover = failover(Some((at(5_000_000), Action::Kill)));
            failover.election = is_reported.then(election);
            assert_eq!(failover.try_finalize(at(now), load), want, "{name}");
            assert_eq!(failover.finalized_at.is_some(), want, "{name}");
            assert!(!failover.try_finalize(at(now), load), "{name}: finalized twice");
        }
    }

    #[test]
    fn reports_the_outage_and_the_steps() {
        let load = acknowledged(&[4_990_000, 4_995_000, 5_013_000, 5_018_000]);
        let mut killed = failover(Some((at(5_000_000), Action::Kill)));
        assert_eq!(killed.reason(), "reason unknown");
        assert_eq!(killed.steps_text(), "");
        assert_eq!(killed.outage_text(), "measuring how long clients wait");
        killed.election = Some(election());
        killed.finalize(at(6_000_000), &load);
        assert_eq!(killed.reason(), "crash");
        assert_eq!(
            killed.outage_text(),
            "clients waited 18.0 ms between two acknowledged writes"
        );
        assert_eq!(
            killed.steps_text(),
            "kill -> detected 1.2, elected 8.0, acknowledged 13.0 ms"
        );

        let mut unexplained = failover(None);
        unexplained.election = Some(Election {
            phases: election().phases[1..].to_vec(),
            ..election()
        });
        unexplained.finalize(at(6_000_000), &load);
        assert_eq!(
            unexplained.steps_text(),
            "detected -> elected 6.8, acknowledged 11.8 ms"
        );
    }

    #[test]
    fn the_outage_of_an_earlier_failover_is_not_counted_again() {
        let load = acknowledged(&[1_000_000, 4_500_000, 5_013_000]);
        let to = LeaderTerm { node: 2, term: 3 };
        let mut second = Failover::new(1, to, at(5_012_000), None, Some(at(4_900_000)));
        second.finalize(at(6_000_000), &load);
        assert_eq!(second.outage.unwrap().length, Duration::from_millis(513));
    }
}
