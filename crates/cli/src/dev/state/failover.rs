//! One leader change: its reason, its steps, and how long clients waited.
//!
//! Steps are timed from the user's action that caused the change, or else from the first step. A failover has
//! *settled* once its figures are final. A *gap* is the time between two acknowledged writes.

use std::time::Duration;

use quorate_client::v1;

use super::load::{Gap, Load};
use crate::dev::event::{Action, LeaderTerm};
use crate::dev::format::short;
use crate::dev::monotonic_time::MonotonicTime;

/// A failover settles no sooner than this after the new leader is known, so that writes have resumed.
const SETTLES_AFTER: Duration = Duration::from_millis(400);
/// A gap that begins more than this after the new leader is known does not belong to the failover.
const GAP_ENDS_WITHIN: Duration = Duration::from_millis(50);
/// How long to wait for the new leader to report its election.
const ELECTION_REPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// A failover settles after this even if no write is acknowledged.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Without a user action as its cause, a failover ignores gaps that ended this long before the new leader was
/// known.
const LOOK_BACK: Duration = Duration::from_secs(2);

/// What is known of one leader change.
#[derive(Debug, Clone)]
pub(in crate::dev) struct Failover {
    /// The node id of the previous leader.
    pub(in crate::dev) from: u64,
    /// The new leader.
    pub(in crate::dev) to: LeaderTerm,
    /// When the client learned of the new leader.
    pub(in crate::dev) seen: MonotonicTime,
    /// The user's action that caused the change, and its time.
    pub(in crate::dev) cause: Option<(MonotonicTime, Action)>,
    /// The new leader's report of its election.
    pub(in crate::dev) election: Option<Election>,
    /// The longest gap between acknowledged writes. Set when the failover settles.
    pub(in crate::dev) gap: Option<Gap>,
    /// When the failover settled.
    pub(in crate::dev) settled: Option<MonotonicTime>,
    /// How many worker sessions had been fenced before the failover.
    pub(super) fenced_before: u64,
    /// How many worker sessions were fenced during the failover.
    pub(in crate::dev) fenced: u64,
    /// The leader changed again before this failover settled.
    superseded: bool,
    /// Only gaps that end after this time count.
    since: MonotonicTime,
}

/// An election, as the new leader's status reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::dev) struct Election {
    /// Why there was an election.
    pub(in crate::dev) reason: v1::LeaderChangeReason,
    /// The election's duration, from the new leader's first sign that the old leader was gone.
    pub(in crate::dev) took: Duration,
    /// The name and time of each step.
    pub(in crate::dev) phases: Vec<(String, MonotonicTime)>,
}

impl Election {
    pub(super) fn read(change: &v1::LeaderChange) -> Self {
        let phase = |phase: &v1::Phase| (phase.name.clone(), MonotonicTime(phase.monotonic_ns));
        Self {
            reason: change.reason(),
            took: Duration::from_micros(change.took_us),
            phases: change.phases.iter().map(phase).collect(),
        }
    }
}

impl Failover {
    /// `earlier` is when the previous failover settled.
    pub(super) fn new(
        from: u64,
        to: LeaderTerm,
        seen: MonotonicTime,
        cause: Option<(MonotonicTime, Action)>,
        earlier: Option<MonotonicTime>,
    ) -> Self {
        let since = cause.map_or(seen.before(LOOK_BACK), |(at, _)| at);
        Self {
            from,
            to,
            seen,
            cause,
            election: None,
            gap: None,
            settled: None,
            fenced_before: 0,
            fenced: 0,
            superseded: false,
            since: since.max(earlier.unwrap_or_default()),
        }
    }

    /// Settles the failover if its figures are complete or overdue. Returns true if this call settled it.
    pub(super) fn settle(&mut self, now: MonotonicTime, load: &Load) -> bool {
        if self.settled.is_some() {
            return false;
        }
        let after = now.since(self.seen);
        let acknowledged = load.last_acknowledged.is_some_and(|last| last > self.seen);
        let is_reported = self.election.is_some() || after >= ELECTION_REPORT_TIMEOUT;
        if (acknowledged && is_reported && after >= SETTLES_AFTER) || after >= SETTLE_TIMEOUT {
            self.finalize(now, load);
            return true;
        }
        false
    }

    /// Settles the failover early, because the leader has changed again.
    pub(super) fn supersede(&mut self, now: MonotonicTime, load: &Load) {
        self.finalize(now, load);
        self.superseded = true;
    }

    /// Makes the current figures final.
    fn finalize(&mut self, now: MonotonicTime, load: &Load) {
        self.gap = load.longest(self.since, self.seen.after(GAP_ENDS_WITHIN));
        self.settled = Some(now);
    }

    /// The reason in one word: the one that the new leader reported, or else the user's action.
    pub(in crate::dev) fn reason(&self) -> &'static str {
        use v1::LeaderChangeReason as Reason;
        match self.election.as_ref().map(|election| election.reason) {
            None | Some(Reason::Unspecified) => {
                let action = self.cause.filter(|_| self.settled.is_some());
                action.map_or("reason unknown", |(_, action)| action_name(action))
            }
            Some(Reason::Formation) => "formation",
            Some(Reason::Crash) => "crash",
            Some(Reason::Timeout) => "timeout",
            Some(Reason::Transfer) => "transfer",
        }
    }

    /// Describes how long clients waited.
    pub(in crate::dev) fn waited(&self) -> String {
        match (self.gap, self.settled) {
            (Some(gap), _) => format!(
                "clients waited {} between two acknowledged writes",
                short(gap.length)
            ),
            (None, None) => "measuring how long clients wait".to_owned(),
            (None, Some(_)) if self.superseded => "clients waited past another leader change".to_owned(),
            (None, Some(_)) => "no writes were acknowledged around this time".to_owned(),
        }
    }

    /// Describes the steps since the cause. Empty if none are known.
    pub(in crate::dev) fn steps(&self) -> String {
        let phases = self.election.iter().flat_map(|election| &election.phases);
        let mut steps: Vec<(&str, MonotonicTime)> = phases.map(|(name, at)| (name.as_str(), *at)).collect();
        if let Some(gap) = self.gap {
            steps.push(("acknowledged", gap.end));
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

/// The name of an action in the list of steps.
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
            took: Duration::from_millis(9),
            phases: phases.map(|(name, us)| (name.to_owned(), at(us))).to_vec(),
        }
    }

    fn acknowledged(us: &[u64]) -> Load {
        let mut load = Load::default();
        for us in us {
            load.acknowledge(at(*us));
        }
        load
    }

    #[test]
    fn settles_once_writes_resume_and_the_leader_reports_its_election() {
        let flowing = acknowledged(&[4_995_000, 5_013_000, 5_018_000]);
        let stuck = acknowledged(&[4_995_000]);
        let cases = [
            ("too soon to settle", &flowing, true, 5_100_000, false),
            ("400 ms after the election", &flowing, true, 5_412_000, true),
            (
                "the leader has not reported yet",
                &flowing,
                false,
                5_412_000,
                false,
            ),
            ("the leader never reports", &flowing, false, 8_012_000, true),
            ("no write is acknowledged", &stuck, true, 8_012_000, false),
            ("the settle timeout ends", &stuck, true, 15_012_000, true),
        ];
        for (name, load, is_reported, now, want) in cases {
            let mut failover = failover(Some((at(5_000_000), Action::Kill)));
            failover.election = is_reported.then(election);
            assert_eq!(failover.settle(at(now), load), want, "{name}");
            assert_eq!(failover.settled.is_some(), want, "{name}");
            assert!(!failover.settle(at(now), load), "{name}: it settles once");
        }
    }

    #[test]
    fn reports_the_gap_and_the_steps() {
        let load = acknowledged(&[4_990_000, 4_995_000, 5_013_000, 5_018_000]);
        let mut killed = failover(Some((at(5_000_000), Action::Kill)));
        assert_eq!((killed.reason(), killed.steps().as_str()), ("reason unknown", ""));
        assert_eq!(killed.waited(), "measuring how long clients wait");
        killed.election = Some(election());
        killed.finalize(at(6_000_000), &load);
        assert_eq!(killed.reason(), "crash");
        assert_eq!(
            killed.waited(),
            "clients waited 18.0 ms between two acknowledged writes"
        );
        assert_eq!(
            killed.steps(),
            "kill -> detected 1.2, elected 8.0, acknowledged 13.0 ms"
        );

        let mut unexplained = failover(None);
        unexplained.election = Some(Election {
            phases: election().phases[1..].to_vec(),
            ..election()
        });
        unexplained.finalize(at(6_000_000), &load);
        assert_eq!(
            unexplained.steps(),
            "detected -> elected 6.8, acknowledged 11.8 ms"
        );
    }

    #[test]
    fn the_gap_of_an_earlier_failover_is_not_counted_again() {
        let load = acknowledged(&[1_000_000, 4_500_000, 5_013_000]);
        let to = LeaderTerm { node: 2, term: 3 };
        let mut second = Failover::new(1, to, at(5_012_000), None, Some(at(4_900_000)));
        second.finalize(at(6_000_000), &load);
        assert_eq!(second.gap.map(|gap| gap.length), Some(Duration::from_millis(513)));
    }
}
