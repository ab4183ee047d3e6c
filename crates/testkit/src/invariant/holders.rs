//! Checks that an exclusive assignment has at most one holder with a live session.
//!
//! A partitioned worker still believes that it holds its assignments after they have moved. The cluster
//! rejects its requests, because its session has ended. Two workers may therefore both claim an assignment,
//! but only one of them may have a live session. An overlap is a violation if a cluster state shows the later
//! holder with the assignment while the earlier holder's session is still live.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

/// A session id and its epoch, which identify a holder.
pub type Fence = (u64, u64);

/// A worker's status for one assignment, according to a cluster state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HolderStatus {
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
    /// Records that a worker starts to take an assignment, or takes it again because its content changed.
    pub fn take(&mut self, assignment: &W, session: Fence) {
        let holders = self.held.entry(assignment.clone()).or_default();
        let others = holders.iter().filter(|holder| **holder != session);
        self.overlaps
            .extend(others.map(|other| (assignment.clone(), *other, session)));
        holders.insert(session);
    }

    /// Records that a worker has released an assignment.
    pub fn release(&mut self, assignment: &W, session: Fence) {
        if let Some(holders) = self.held.get_mut(assignment) {
            holders.remove(&session);
        }
    }

    /// Records that a worker holds nothing any more: its process has ended, or it knows that it is fenced.
    pub fn release_all(&mut self, session: Fence) {
        for holders in self.held.values_mut() {
            holders.remove(&session);
        }
    }

    /// Checks the unresolved overlaps against a cluster state. Each violation is returned once.
    pub fn check(&mut self, status: impl Fn(&W, Fence) -> HolderStatus) -> Vec<String> {
        let mut violations = Vec::new();
        self.overlaps.retain(|(assignment, former, later)| {
            if status(assignment, *former) == HolderStatus::Absent {
                return false;
            }
            if status(assignment, *later) != HolderStatus::Holds {
                // The state may predate the later holder's assignment.
                return true;
            }
            violations.push(format!(
                "{assignment:?} was taken by {later:?} while {former:?} held it with a live session"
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
        use HolderStatus::{Absent, Holds, Idle};
        type Scenario = fn(&mut Holders<u8>);
        let cases: [(&str, Scenario, [HolderStatus; 2], bool); 7] = [
            ("released in time", |h| h.release(&7, A), [Idle, Holds], true),
            ("the holder exited", |h| h.release_all(A), [Idle, Holds], true),
            ("the first session has ended", |_| {}, [Absent, Holds], true),
            ("the state predates the session", |_| {}, [Holds, Absent], true),
            ("the state predates the move", |_| {}, [Holds, Idle], true),
            ("both sessions live", |_| {}, [Idle, Holds], false),
            ("both are live and assigned", |_| {}, [Holds, Holds], false),
        ];
        for (name, scenario, [former, later], want) in cases {
            let mut holders = Holders::default();
            holders.take(&7, A);
            holders.take(&7, A);
            scenario(&mut holders);
            holders.take(&7, B);
            let status = |_: &u8, session| if session == A { former } else { later };
            assert_eq!(holders.check(status).is_empty(), want, "{name}");
            assert!(holders.check(status).is_empty(), "{name}: reported once");
        }
    }
}
