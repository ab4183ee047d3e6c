//! Collects reports that the leader has failed, and decides when to start an election and who campaigns.
//!
//! A decision needs unexpired reports about the same leader term from a majority of every voter set,
//! including this replica's own. The decision waits briefly for the remaining voters, and is not repeated
//! until this replica's report expires.
//!
//! Voters that decide on different reports can choose different candidates, and the loser's vote then deposes the
//! winner. So a voter *stands back* if a majority has reported before it, as it does if it is degraded. Any other report
//! reaches each voter within a round trip of its majority, which is the wait. All voters thus choose among the same reports.
//!
//! The reporter with the highest last position becomes the candidate, so that it can win. Among equals, one that does
//! not stand back comes first, then the highest leader priority, and then the highest node id. Those that stand back
//! come last whatever their logs, if the others are a majority. Each other reporter delays its own campaign according
//! to its rank.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_types::{NodeId, Position};

use crate::consensus::raft::membership::is_majority;
use crate::consensus::term::LeaderTerm;

/// One replica's report that it has itself seen the leader of `leader_term` fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) from: NodeId,
    pub(crate) leader_term: LeaderTerm,
    /// The reporter's last log entry.
    pub(crate) last: Option<Position>,
    /// The reporter is degraded or late.
    pub(crate) stands_back: bool,
    pub(crate) priority: i32,
    /// How long the report counts after it arrived.
    pub(crate) valid_for: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ElectionDecision {
    pub(crate) leader_term: LeaderTerm,
    /// The replica that starts an election at once.
    pub(crate) candidate: NodeId,
    /// This replica's rank among the reporters; 0 if it is `candidate`.
    pub(crate) rank: usize,
}

/// The wait for the other voters, once a majority has reported that `leader_term` has failed.
#[derive(Debug)]
struct Wait {
    leader_term: LeaderTerm,
    since: Duration,
    until: Duration,
}

#[derive(Debug)]
pub(crate) struct FailureReports {
    me: NodeId,
    reports: BTreeMap<NodeId, (Report, Duration)>,
    waiting: Option<Wait>,
    /// The last leader that was decided on, and until when that decision stands.
    decided: Option<(LeaderTerm, Duration)>,
}

impl FailureReports {
    pub(crate) fn new(me: NodeId) -> Self {
        Self {
            me,
            reports: BTreeMap::new(),
            waiting: None,
            decided: None,
        }
    }

    /// Records a report from any replica. `now` is the time since an arbitrary start.
    pub(crate) fn record(&mut self, now: Duration, report: Report) {
        self.reports.insert(report.from, (report, now));
    }

    pub(crate) fn withdraw_own_report(&mut self) {
        self.reports.remove(&self.me);
    }

    /// A report is renewed early, because a voter must not decide in a gap between two of them.
    pub(crate) fn has_fresh_own_report(&self, now: Duration, leader_term: LeaderTerm) -> bool {
        self.reports.get(&self.me).is_some_and(|(report, at)| {
            report.leader_term == leader_term && now <= *at + report.valid_for / 3
        })
    }

    /// Whether the others may choose a candidate before a report that is sent now reaches them.
    pub(crate) fn is_own_report_late(
        &self,
        now: Duration,
        leader_term: LeaderTerm,
        voter_sets: &[BTreeSet<NodeId>],
    ) -> bool {
        let reports = self.valid_reports(now, leader_term);
        let renews_timely_report = reports.get(&self.me).is_some_and(|own| !own.stands_back);
        !renews_timely_report && has_willing_majority(&reports, voter_sets)
    }

    fn valid_reports(&self, now: Duration, leader_term: LeaderTerm) -> BTreeMap<NodeId, Report> {
        self.reports
            .values()
            .filter(|(report, at)| report.leader_term == leader_term && now <= *at + report.valid_for)
            .map(|(report, _)| (report.from, *report))
            .collect()
    }

    /// When to call [`Self::decide`] again, even without a new report.
    pub(crate) fn next_decision_at(&self) -> Option<Duration> {
        self.waiting.as_ref().map(|wait| wait.until)
    }

    /// Stops waiting for reports. Call it when there is no leader to replace.
    pub(crate) fn stop_waiting(&mut self) {
        self.waiting = None;
    }

    /// Decides whether to replace the leader of `leader_term`. This replica's vote must be for that leader.
    pub(crate) fn decide(
        &mut self,
        now: Duration,
        leader_term: LeaderTerm,
        voter_sets: &[BTreeSet<NodeId>],
        wait_for: impl Fn(NodeId) -> Duration,
    ) -> Option<ElectionDecision> {
        let waited = self.waiting.take();
        if self
            .decided
            .is_some_and(|(decided, until)| decided == leader_term && now <= until)
        {
            return None;
        }
        let reports = self.valid_reports(now, leader_term);
        let has_majority = || {
            quorate_types::planted_bug!(NoCrashQuorum => return true;); // A bug that only tests can inject.
            is_majority(voter_sets, |voter| reports.contains_key(voter))
        };
        let is_voter = voter_sets.iter().any(|set| set.contains(&self.me));
        if !is_voter || !reports.contains_key(&self.me) || !has_majority() {
            return None;
        }
        let since = waited
            .filter(|wait| wait.leader_term == leader_term)
            .map_or(now, |wait| wait.since);
        let voters = voter_sets.iter().flatten().copied();
        let missing = voters.filter(|voter| *voter != leader_term.leader && !reports.contains_key(voter));
        let until = since + missing.map(wait_for).max().unwrap_or_default();
        if now < until {
            self.waiting = Some(Wait {
                leader_term,
                since,
                until,
            });
            return None;
        }
        let ranking = rank(&reports, voter_sets);
        let candidate = ranking.first()?.from;
        let rank = ranking.iter().position(|report| report.from == self.me)?;
        self.decided = Some((leader_term, now + self.reports.get(&self.me)?.0.valid_for));
        Some(ElectionDecision {
            leader_term,
            candidate,
            rank,
        })
    }
}

fn has_willing_majority(reports: &BTreeMap<NodeId, Report>, voter_sets: &[BTreeSet<NodeId>]) -> bool {
    is_majority(voter_sets, |voter| {
        reports.get(voter).is_some_and(|report| !report.stands_back)
    })
}

/// The voters' reports, starting with the candidate's.
fn rank<'a>(reports: &'a BTreeMap<NodeId, Report>, voter_sets: &[BTreeSet<NodeId>]) -> Vec<&'a Report> {
    let has_willing_majority = has_willing_majority(reports, voter_sets);
    let mut ranking: Vec<&Report> = reports
        .values()
        .filter(|report| voter_sets.iter().any(|set| set.contains(&report.from)))
        .collect();
    ranking.sort_unstable_by_key(|report| {
        let is_needless = has_willing_majority && report.stands_back;
        (
            is_needless,
            Reverse(report.last),
            report.stands_back,
            Reverse(report.priority),
            Reverse(report.from),
        )
    });
    ranking
}

#[cfg(test)]
mod tests {
    use quorate_types::{Index, Term};

    use super::*;

    const ME: NodeId = NodeId(1);
    const WAIT: Duration = Duration::from_millis(10);
    const VALID_FOR: Duration = Duration::from_millis(100);
    const TERM: LeaderTerm = LeaderTerm {
        term: Term(4),
        leader: NodeId(9),
    };
    const OLD_TERM: LeaderTerm = LeaderTerm {
        term: Term(3),
        leader: NodeId(9),
    };

    fn at(index: u64) -> Option<Position> {
        Some(Position {
            term: Term(4),
            leader: NodeId(9),
            index: Index(index),
        })
    }

    fn set(nodes: &[u64]) -> BTreeSet<NodeId> {
        nodes.iter().copied().map(NodeId).collect()
    }

    fn report(from: u64, index: u64) -> Report {
        Report {
            from: NodeId(from),
            leader_term: TERM,
            last: at(index),
            stands_back: false,
            priority: 0,
            valid_for: VALID_FOR,
        }
    }

    quorate_types::if_bugs_are_planted! {
        #[test]
        fn skipping_the_majority_check_would_be_noticed() {
            use quorate_types::sabotage::{Bug, with_bug};
            let result =
                std::panic::catch_unwind(|| with_bug(Bug::NoCrashQuorum, a_majority_picks_the_longest_log));
            assert!(result.is_err());
        }
    }

    #[test]
    fn a_degraded_reporter_is_chosen_only_if_no_other_can_win() {
        // The last indexes of nodes 1, 2 and so on. The last of those nodes is degraded.
        for (indexes, want) in [(&[5, 5][..], 1), (&[5, 6], 2), (&[5, 4, 5, 6], 3)] {
            let mut reports = FailureReports::new(ME);
            let nodes: Vec<u64> = (1..).take(indexes.len()).collect();
            for (node, index) in nodes.iter().zip(indexes) {
                let stands_back = Some(node) == nodes.last();
                reports.record(
                    Duration::ZERO,
                    Report {
                        stands_back,
                        ..report(*node, *index)
                    },
                );
            }
            let voters = [set(&[&nodes[..], &[9]].concat())];
            let decision = reports.decide(Duration::ZERO, TERM, &voters, |_| WAIT);
            assert_eq!(
                decision.map(|decision| decision.candidate),
                Some(NodeId(want)),
                "{indexes:?}"
            );
        }
    }

    /// A report: (reporter, leader term, last index, time in ms).
    type TestReport = (u64, LeaderTerm, u64, u64);

    #[test]
    fn a_majority_picks_the_longest_log() {
        let decision = |candidate, rank| {
            Some(ElectionDecision {
                leader_term: TERM,
                candidate: NodeId(candidate),
                rank,
            })
        };
        let three = [set(&[1, 2, 9])];
        let five = [set(&[1, 2, 3, 4, 9])];
        let joint = [set(&[1, 2, 9]), set(&[1, 3, 4])];
        let cases: &[(&str, &[BTreeSet<NodeId>], &[TestReport], Option<ElectionDecision>)] = &[
            ("no reports", &three, &[], None),
            ("only our report", &three, &[(1, TERM, 5, 0)], None),
            ("only a peer's report", &three, &[(2, TERM, 5, 0)], None),
            (
                "both followers report, our log is longer",
                &three,
                &[(1, TERM, 6, 0), (2, TERM, 5, 0)],
                decision(1, 0),
            ),
            (
                "both followers report, the peer's log is longer",
                &three,
                &[(1, TERM, 5, 0), (2, TERM, 6, 0)],
                decision(2, 1),
            ),
            (
                "equal logs: the higher node id wins",
                &three,
                &[(1, TERM, 5, 0), (2, TERM, 5, 0)],
                decision(2, 1),
            ),
            (
                "the peer's report is about another term",
                &three,
                &[(1, TERM, 5, 0), (2, OLD_TERM, 5, 0)],
                None,
            ),
            (
                "the peer's report has expired",
                &three,
                &[(1, TERM, 5, 150), (2, TERM, 5, 0)],
                None,
            ),
            (
                "two of five report",
                &five,
                &[(1, TERM, 5, 0), (2, TERM, 5, 0)],
                None,
            ),
            (
                "three of five report",
                &five,
                &[(1, TERM, 5, 0), (2, TERM, 5, 0), (3, TERM, 7, 0)],
                decision(3, 2),
            ),
            (
                "three of five report, but not this replica",
                &five,
                &[(2, TERM, 5, 0), (3, TERM, 5, 0), (4, TERM, 5, 0)],
                None,
            ),
            (
                "a learner's report does not count",
                &three,
                &[(1, TERM, 5, 0), (7, TERM, 9, 0)],
                None,
            ),
            (
                "joint: a majority of the old set only",
                &joint,
                &[(1, TERM, 5, 0), (2, TERM, 5, 0)],
                None,
            ),
            (
                "joint: a majority of both sets",
                &joint,
                &[(1, TERM, 5, 0), (2, TERM, 5, 0), (3, TERM, 4, 0)],
                decision(2, 1),
            ),
            (
                "this replica is not a voter",
                &[set(&[2, 3, 9])],
                &[(1, TERM, 5, 0), (2, TERM, 5, 0), (3, TERM, 5, 0)],
                None,
            ),
            ("no voters at all", &[], &[(1, TERM, 5, 0)], None),
        ];
        for (name, voters, seen, want) in cases {
            let mut reports = FailureReports::new(ME);
            for (from, leader_term, last, ms) in *seen {
                let report = Report {
                    from: NodeId(*from),
                    leader_term: *leader_term,
                    last: at(*last),
                    stands_back: false,
                    priority: 0,
                    valid_for: VALID_FOR,
                };
                reports.record(Duration::from_millis(*ms), report);
            }
            let now = Duration::from_millis(seen.iter().map(|seen| seen.3).max().unwrap_or(0));
            let decided = reports.decide(now, TERM, voters, |_| WAIT);
            let decided = decided.or_else(|| reports.decide(now + WAIT, TERM, voters, |_| WAIT));
            assert_eq!(&decided, want, "{name}");
        }
    }

    #[test]
    fn a_majority_waits_briefly_for_the_other_voters() {
        let voters = [set(&[1, 2, 3, 4, 9])];
        let ms = Duration::from_millis;
        let three = || {
            let mut reports = FailureReports::new(ME);
            for (from, index) in [(1, 5), (2, 5), (3, 7)] {
                reports.record(ms(20), report(from, index));
            }
            assert_eq!(reports.decide(ms(20), TERM, &voters, |_| WAIT), None);
            reports
        };
        let mut reports = three();
        reports.record(ms(22), report(4, 8));
        let decision = reports
            .decide(ms(22), TERM, &voters, |_| WAIT)
            .expect("all reported");
        assert_eq!((decision.candidate, decision.rank), (NodeId(4), 3));

        let mut reports = three();
        assert_eq!(reports.decide(ms(25), TERM, &voters, |_| WAIT), None);
        let until = reports.next_decision_at().expect("the decision waits");
        assert_eq!(until, ms(20) + WAIT, "timed from the third report");
        let decision = reports
            .decide(until, TERM, &voters, |_| WAIT)
            .expect("the wait ended");
        assert_eq!((decision.candidate, decision.rank), (NodeId(3), 2));
        assert_eq!(reports.next_decision_at(), None);
    }

    #[test]
    fn a_leader_term_is_decided_once_until_its_reports_expire() {
        let voters = [set(&[1, 2, 9])];
        let mut reports = FailureReports::new(ME);
        let mut both = |now: u64| {
            let now = Duration::from_millis(now);
            for from in [1, 2] {
                reports.record(now, report(from, 5));
            }
            reports.decide(now, TERM, &voters, |_| WAIT).is_some()
        };
        assert!(both(0));
        assert!(!both(50));
        assert!(both(151));
    }

    #[test]
    fn a_report_is_late_after_a_majority_unless_it_renews_a_timely_one() {
        let (voters, now) = ([set(&[1, 2, 3, 4, 9])], Duration::ZERO);
        for (reporters, want) in [(&[2, 3][..], false), (&[2, 3, 4], true), (&[1, 2, 3, 4], false)] {
            let mut reports = FailureReports::new(ME);
            reporters
                .iter()
                .for_each(|from| reports.record(now, report(*from, 5)));
            assert_eq!(
                reports.is_own_report_late(now, TERM, &voters),
                want,
                "{reporters:?}"
            );
        }
    }

    #[test]
    fn priority_decides_only_between_equal_logs() {
        for (index, priority, want) in [(5, 0, 1), (6, 0, 2), (5, 1, 2)] {
            let (mut reports, now) = (FailureReports::new(ME), Duration::ZERO);
            reports.record(
                now,
                Report {
                    priority: 1,
                    ..report(1, 5)
                },
            );
            reports.record(
                now,
                Report {
                    priority,
                    ..report(2, index)
                },
            );
            let decision = reports.decide(now, TERM, &[set(&[1, 2, 9])], |_| WAIT);
            assert_eq!(decision.map(|decision| decision.candidate), Some(NodeId(want)));
        }
    }

    #[test]
    fn withdrawn_evidence_no_longer_counts() {
        let voters = [set(&[1, 2, 9])];
        let mut reports = FailureReports::new(ME);
        let now = Duration::ZERO;
        for from in [1, 2] {
            reports.record(now, report(from, 5));
        }
        assert!(reports.has_fresh_own_report(now, TERM));
        reports.withdraw_own_report();
        assert!(!reports.has_fresh_own_report(now, TERM));
        assert_eq!(reports.decide(now, TERM, &voters, |_| WAIT), None);
    }
}
