//! Keeps terms and epochs, which serve as fencing tokens, rising across a restore, a recovery or a fork.
//!
//! The data does not say how far the old cluster went on, or whether it has been restored before. So the new
//! cluster's term starts at the wall clock in milliseconds, and its epochs at a thousand times that. No cluster
//! uses up terms or epochs as fast as those two numbers grow.
//!
//! Replicas that are restored separately get different terms, which Raft reconciles. The epochs follow the
//! term of a log entry, on which all replicas agree.

use quorate_types::Term;

/// September 2001. Elections alone never reach this term.
const RESTORED_TERM_MIN: u64 = 1_000_000_000_000;
/// The year 2223. It keeps epochs below 2^53, so that they are exact as JSON numbers.
const RESTORED_TERM_MAX: u64 = 8_000_000_000_000;
const EPOCHS_PER_TERM: u64 = 1_000;
/// One second of the clock. Elections do not use up as many terms between two writes.
const RESTORE_GAP_MIN: u64 = 1_000;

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

#[cfg(test)]
mod tests {
    use super::*;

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
