//! Keeps terms, epochs and revisions rising across a restore, a recovery or a fork.
//!
//! The data does not say how far the old cluster went on, or whether it has been restored before. So the new
//! cluster's term starts at the wall clock in milliseconds, and its epochs at a thousand times that. No cluster
//! uses up terms or epochs as fast as those two numbers grow.
//!
//! Replicas that are restored separately get different terms, which Raft reconciles. The epochs follow the
//! term of a log entry, on which all replicas agree.

use quorate_types::limits::KV_RESTORED_REVISION_MAX;
use quorate_types::{Revision, Term};

/// September 2001. Elections alone never reach this term.
const RESTORED_TERM_MIN: u64 = 1_000_000_000_000;
/// The year 2223. It keeps epochs below 2^53, so that they are exact as JSON numbers.
const RESTORED_TERM_MAX: u64 = 8_000_000_000_000;
const EPOCHS_PER_TERM: u64 = 1_000;
/// One second of the clock. Elections do not use up as many terms between two writes.
const RESTORE_GAP_MIN: u64 = 1_000;

/// Revisions below this have at most 14 digits, which Lua's JSON preserves. APISIX needs that.
const SHORT_REVISIONS_END: u64 = 100_000_000_000_000;
/// January 2020. Counted from there, the revision clock has 14 digits until 2051.
const REVISION_CLOCK_START_MS: u64 = 1_577_836_800_000;
/// More than a cluster writes on average.
const REVISIONS_PER_MS: u64 = 100;
/// More than the writes that a restore loses.
const REVISION_MARGIN: u64 = 1_000_000_000;

/// The first term of a cluster that is made at `unix_ms` from data whose highest term is `seen`.
#[must_use]
pub fn restored_term(seen: Term, unix_ms: u64) -> Term {
    let by_clock = unix_ms.clamp(RESTORED_TERM_MIN, RESTORED_TERM_MAX);
    Term(by_clock.max(seen.0.saturating_add(1)))
}

/// The number that all epochs and ids of `term` exceed. `None` in a cluster that was never restored.
#[must_use]
pub fn epoch_floor(term: Term) -> Option<u64> {
    (term.0 >= RESTORED_TERM_MIN).then(|| term.0.min(RESTORED_TERM_MAX) * EPOCHS_PER_TERM)
}

/// Whether the cluster was restored between an entry of `previous` and the leader of `next`.
#[must_use]
pub fn is_restored_between(previous: Term, next: Term) -> bool {
    next.0 >= RESTORED_TERM_MIN && next.0.saturating_sub(previous.0) >= RESTORE_GAP_MIN
}

/// The first revision of a cluster that is made at `unix_ms` from data at revision `seen`. The result is part of
/// the stored format.
///
/// It is a clock's reading, without a margin above `seen`. A margin would put the cluster ahead of the clock, and
/// a restore of an older backup, which does not show that, would then go back.
#[must_use]
pub fn restored_revision(seen: Revision, unix_ms: u64) -> Revision {
    let unix_ms = unix_ms.min(RESTORED_TERM_MAX);
    let elapsed_ms = unix_ms.saturating_sub(REVISION_CLOCK_START_MS);
    let by_clock = if seen.0 < SHORT_REVISIONS_END {
        elapsed_ms * REVISIONS_PER_MS
    } else {
        // The chart of releases before 0.10.0 restored to this clock.
        unix_ms * 1_000 + REVISION_MARGIN
    };
    if by_clock > seen.0 {
        return Revision(by_clock);
    }
    // A clock is wrong, or an operator has bumped the revision past it. Two restores of this data still differ.
    let raised = seen.0.saturating_add(REVISION_MARGIN + elapsed_ms);
    Revision(raised.min(KV_RESTORED_REVISION_MAX).max(seen.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    #[test]
    fn each_restore_of_any_earlier_backup_exceeds_all_earlier_revisions() {
        let restored_by_old_chart = NOW_MS * 1_000 + REVISION_MARGIN;
        for (first, end) in [(7, SHORT_REVISIONS_END), (restored_by_old_chart, 1 << 53)] {
            let (mut backups, mut highest) = (vec![first], first + 50_000);
            // A restore follows each second, after 50,000 writes.
            for (second, backup) in (1..).zip([0, 0, 2, 3, 3, 1, 0, 7]) {
                let revision = restored_revision(Revision(backups[backup]), NOW_MS + second * 1_000).0;
                assert!(
                    (highest + 1..end).contains(&revision),
                    "{first}, restore {second}"
                );
                backups.push(revision + 10);
                highest = revision + 50_000;
            }
        }
    }

    #[test]
    fn revisions_have_14_digits_in_2050() {
        assert!(restored_revision(Revision(7), 2_556_000_000_000).0 < SHORT_REVISIONS_END);
    }

    #[test]
    fn a_revision_ahead_of_the_clock_rises_too() {
        let ahead = restored_revision(Revision(7), NOW_MS + 86_400_000);
        let [unset, first, second] =
            [0, NOW_MS, NOW_MS + 1].map(|unix_ms| restored_revision(ahead, unix_ms).0);
        assert_eq!(unset, ahead.0 + REVISION_MARGIN);
        assert!(unset < first && first < second && second < SHORT_REVISIONS_END);
        let highest = Revision(KV_RESTORED_REVISION_MAX);
        assert_eq!(restored_revision(highest, u64::MAX), highest);
    }

    #[test]
    fn each_restore_is_told_from_an_election() {
        let first = restored_term(Term(7), 1_800_000_000_000);
        assert!(is_restored_between(Term(7), first));
        assert!(is_restored_between(first, restored_term(first, first.0 + 60_000)));
        assert!(!is_restored_between(first, Term(first.0 + 50)));
        assert!(!is_restored_between(Term(7), Term(5_000)));
    }

    #[test]
    fn any_clock_gives_a_higher_term_and_epochs_that_fit_a_double() {
        assert_eq!(epoch_floor(Term(1_000_000)), None);
        for seen in [Term(7), Term(1_900_000_000_000)] {
            for unix_ms in [0, 1_800_000_000_000, u64::MAX] {
                let term = restored_term(seen, unix_ms);
                assert!(term > seen && epoch_floor(term) > epoch_floor(seen));
                assert!(epoch_floor(term) < Some(1 << 53));
            }
        }
    }
}
