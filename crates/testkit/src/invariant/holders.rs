//! Checks that an exclusive assignment has at most one holder with a live session.
//!
//! A partitioned worker still believes that it holds its assignments after they have moved. The cluster
//! rejects its requests, because its session has ended. Two workers may therefore both claim an assignment,
//! but only one of them may have a live session. Only a cluster state that already shows the later holder can
//! prove a violation.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

/// A session and its epoch.
pub type Fence = (u64, u64);

/// A worker's status for one assignment, according to a cluster state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The session has ended, or is not open yet.
    Absent,
    /// The session is live and does not have the assignment.
    Idle,
    /// The session is live and has the assignment.
    Holds,
}

/// Tracks which workers believe that they hold each assignment.
#[derive(Debug, Clone)]
pub struct Holders<W> {
    held: BTreeMap<W, BTreeSet<Fence>>,
    /// Unresolved overlaps: the assignment, its earlier holder and its later holder.
    overlaps: Vec<(W, Fence, Fence)>,
}

impl<W> Default for Holders<W> {
    fn default() -> Self {
        Self {
            held: BTreeMap::new(),
            overlaps: Vec::new(),
        }
    }
}

impl<W: Ord + Clone + Debug> Holders<W> {
    /// Records that a worker starts to take an assignment. It may do so again when the assignment's content
    /// changes.
    pub fn take(&mut self, work: &W, session: Fence) {
        let holders = self.held.entry(work.clone()).or_default();
        let others = holders.iter().filter(|holder| **holder != session);
        self.overlaps
            .extend(others.map(|other| (work.clone(), *other, session)));
        holders.insert(session);
    }

    /// Records that a worker has released an assignment.
    pub fn leave(&mut self, work: &W, session: Fence) {
        if let Some(holders) = self.held.get_mut(work) {
            holders.remove(&session);
        }
    }

    /// Records that a worker holds nothing any more: its process has ended, or it knows that its session has.
    pub fn gone(&mut self, session: Fence) {
        for holders in self.held.values_mut() {
            holders.remove(&session);
        }
    }

    /// Checks the unresolved overlaps against a cluster state. Each violation is returned once.
    pub fn judge(&mut self, standing: impl Fn(&W, Fence) -> Standing) -> Vec<String> {
        let mut violations = Vec::new();
        self.overlaps.retain(|(work, former, later)| {
            if standing(work, *former) == Standing::Absent {
                return false;
            }
            if standing(work, *later) != Standing::Holds {
                // The state may predate the later holder's assignment.
                return true;
            }
            violations.push(format!(
                "{work:?} was taken by {later:?} while {former:?} held it with a live session"
            ));
            false
        });
        violations
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Fence = (1, 1);
    const B: Fence = (2, 2);

    #[test]
    fn overlapping_holders_cannot_both_have_live_sessions() {
        type Scenario = fn(&mut Holders<u8>);
        let cases: [(&str, Scenario, [Standing; 2], bool); 7] = [
            (
                "one after the other",
                |h| h.leave(&7, A),
                [Standing::Idle, Standing::Holds],
                true,
            ),
            (
                "the first one knows that it is over",
                |h| h.gone(A),
                [Standing::Idle, Standing::Holds],
                true,
            ),
            (
                "the first one is dead",
                |_| {},
                [Standing::Absent, Standing::Holds],
                true,
            ),
            (
                "the state is older",
                |_| {},
                [Standing::Holds, Standing::Absent],
                true,
            ),
            (
                "the state is a little older",
                |_| {},
                [Standing::Holds, Standing::Idle],
                true,
            ),
            ("both live", |_| {}, [Standing::Idle, Standing::Holds], false),
            (
                "both live and have it",
                |_| {},
                [Standing::Holds, Standing::Holds],
                false,
            ),
        ];
        for (name, scenario, [former, later], want) in cases {
            let mut holders = Holders::default();
            holders.take(&7, A);
            holders.take(&7, A);
            scenario(&mut holders);
            holders.take(&7, B);
            let standing = |_: &u8, session| if session == A { former } else { later };
            assert_eq!(holders.judge(standing).is_empty(), want, "{name}");
            assert_eq!(
                holders.judge(standing),
                Vec::<String>::new(),
                "{name}: reported once"
            );
        }
    }
}
