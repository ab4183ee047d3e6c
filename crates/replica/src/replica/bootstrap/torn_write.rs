//! Decides from every voter's report whether this replica may drop its torn write. No I/O. The argument is in
//! `docs/safety.md`.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use quorate_format::raft::{Membership, RaftMetadata};
use quorate_store::{Damage, TornWrite};
use quorate_types::{NodeId, Term};

use crate::consensus::transport::convert;
use crate::consensus::transport::wire::LogReport;

/// The latest membership that can be read in a damaged directory.
pub(super) fn membership_of(damage: &Damage) -> Option<Membership> {
    Membership::decode(damage.membership.as_ref()?).ok()
}

/// The report of a damaged replica. It has none unless a torn write is all of its damage.
pub(crate) fn torn_report(damage: &Damage) -> Option<LogReport> {
    let TornWrite {
        term,
        last,
        votes_max,
        is_committed,
    } = damage.torn?;
    let [voters] = <[BTreeSet<NodeId>; 1]>::try_from(membership_of(damage)?.configs).ok()?;
    // The only voter commits an entry after syncing it, so a power cut cannot have torn that entry.
    if is_committed && voters.len() == 1 {
        return None;
    }
    Some(LogReport {
        node: damage.identity.node.0,
        voters: voters.iter().map(|node| node.0).collect(),
        term: term.0,
        last: last.map(convert::to_position),
        torn_votes_max: votes_max,
        callers_stored_index: 0,
    })
}

/// Returns the term of the vote that replaces the torn write, or `None` if the replica must wait.
pub(super) fn term_after_drop(own: &LogReport, others: &[LogReport]) -> Option<Term> {
    quorate_types::planted_bug!(TornWriteDroppedEarly => return Some(Term(own.term + own.torn_votes_max + 1)););
    let report_of = |node: &u64| {
        [own]
            .into_iter()
            .chain(others)
            .find(|report| report.node == *node)
    };
    let mut reports: Vec<&LogReport> = own.voters.iter().map(report_of).collect::<Option<_>>()?;
    let log_end = own.last.map_or(0, |last| last.index);
    if reports
        .iter()
        .any(|report| report.voters != own.voters || report.callers_stored_index > log_end)
    {
        return None;
    }
    reports.sort_by_key(|report| {
        (
            report.torn_votes_max > 0,
            Reverse(report.last.map(convert::from_position)),
            report.node,
        )
    });
    let first_majority = reports.get(..=reports.len() / 2)?;
    let highest = reports.iter().map(|report| report.term).max()?;
    let term = reports.iter().try_fold(highest.checked_add(1)?, |term, report| {
        term.checked_add(report.torn_votes_max)
    })?;
    first_majority.contains(&own).then_some(Term(term))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::transport::wire::Position;

    /// One report for each pair of a last index and a number of torn votes.
    fn reports(logs: &[(u64, u64)]) -> Vec<LogReport> {
        let report = |(node, (index, torn_votes_max)): (u64, &(u64, u64))| LogReport {
            node,
            voters: (1..=logs.len() as u64).collect(),
            term: 10 + node,
            last: Some(Position {
                index: *index,
                ..Position::default()
            }),
            torn_votes_max: *torn_votes_max,
            callers_stored_index: 0,
        };
        (1..).zip(logs).map(report).collect()
    }

    fn dropping(reports: &[LogReport]) -> Vec<u64> {
        let drops = |own: &&LogReport| own.torn_votes_max > 0 && term_after_drop(own, reports).is_some();
        reports.iter().filter(drops).map(|report| report.node).collect()
    }

    #[test]
    fn only_the_torn_voters_that_complete_a_majority_start_in_any_order() {
        let cases: [(&[(u64, u64)], &[u64]); 6] = [
            (&[(5, 1)], &[1]),
            (&[(5, 1), (4, 0), (4, 0)], &[]),
            (&[(5, 1), (6, 1), (4, 0)], &[2]),
            (&[(5, 1), (5, 1), (6, 1)], &[1, 3]),
            (&[(5, 1), (5, 1)], &[1, 2]),
            (&[(5, 1), (7, 1), (6, 1), (5, 1), (9, 0)], &[2, 3]),
        ];
        for (logs, want) in cases {
            assert_eq!(dropping(&reports(logs)), want, "{logs:?}");
            for first in want {
                let mut later = reports(logs);
                later[*first as usize - 1].torn_votes_max = 0;
                let rest: Vec<u64> = want.iter().copied().filter(|node| node != first).collect();
                assert_eq!(dropping(&later), rest, "{logs:?} after {first}");
            }
        }
    }

    #[test]
    fn the_new_term_is_above_every_vote_that_any_voter_may_have_lost() {
        let all = reports(&[(5, 2), (5, 30), (5, 0)]);
        assert_eq!(term_after_drop(&all[0], &all[1..]), Some(Term(13 + 32 + 1)));
    }

    #[test]
    fn a_missing_voter_other_voters_or_a_known_acknowledgement_prevent_the_drop() {
        let changes: [fn(&mut LogReport); 3] = [
            |report| report.node = 9,
            |report| report.voters.push(9),
            |report| report.callers_stored_index = 6,
        ];
        for change in changes {
            let mut all = reports(&[(5, 1), (5, 1), (6, 0)]);
            change(&mut all[2]);
            assert!(dropping(&all).is_empty(), "{all:?}");
        }
    }
}
