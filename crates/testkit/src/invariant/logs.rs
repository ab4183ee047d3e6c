//! Checks Raft's safety properties on the replicas' stored logs (Ongaro and Ousterhout 2014, figure 3).
//!
//! - *Log matching*: entries at the same position have the same content and the same predecessor.
//! - *State machine safety*: at most one entry is committed at each index.
//! - *Leader completeness*: a leader has every entry that was committed in an earlier term.
//!
//! Entries that were already compared are skipped, so checking after every step is cheap. Votes are not
//! checked, because a double vote shows up as two leaders.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry as Slot;

use quorate_types::{NodeId, Position, Term};

/// A summary of one replica's log, as stored on its disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogSummary {
    /// The replica.
    pub node: NodeId,
    /// The term of the replica's stored vote.
    pub term: Term,
    /// Whether the replica was elected leader in that term.
    pub leads: bool,
    /// The last entry that the replica knows to be committed.
    pub committed: Option<Position>,
    /// The last entry that was purged from the front of the log.
    pub purged: Option<Position>,
    /// The last entry.
    pub last: Option<Position>,
}

/// An entry's content digest, and the previous entry's position if it is known.
#[derive(Debug, Clone, Copy)]
struct Entry {
    digest: u64,
    previous: Option<Position>,
}

/// The log checker, with everything it has observed of all replicas' logs.
#[derive(Debug, Clone, Default)]
pub struct Logs {
    entries: BTreeMap<Position, Entry>,
    /// The entry committed at each index, and the lowest term in which a replica knew that it was committed.
    committed: BTreeMap<u64, (Position, Term)>,
    last_seen: BTreeMap<NodeId, LogSummary>,
}

impl Logs {
    /// Checks a log against all earlier observations, and returns the violations. `read` returns the log's
    /// entries in `[from, to)`, each with a digest of its content.
    pub fn check(&mut self, log: LogSummary, read: impl Fn(u64, u64) -> Vec<(Position, u64)>) -> Vec<String> {
        let former = self.last_seen.insert(log.node, log).unwrap_or_default();
        if former == log {
            return Vec::new();
        }
        let at = |position: Position| read(position.index.0, position.index.0 + 1);
        let mut violations = Vec::new();

        // If the last compared entry is still in the log, all entries before it have been compared too.
        let known = former
            .last
            .filter(|last| at(*last).iter().any(|(found, _)| found == last));
        let mut previous = known.or(log.purged);
        for (position, digest) in read(previous.map_or(0, |previous| previous.index.0 + 1), u64::MAX) {
            violations.extend(self.compare(log.node, position, Entry { digest, previous }));
            previous = Some(position);
        }

        if let Some(committed) = log.committed {
            violations.extend(self.commit(log, committed));
        }
        if log.leads && (former.term, former.leads) != (log.term, log.leads) {
            let earlier = self.committed.values().rev().find(|(_, term)| *term < log.term);
            let lacks = earlier.filter(|(position, _)| {
                let is_covered = log.purged.is_some_and(|purged| purged.index >= position.index);
                !is_covered && !at(*position).iter().any(|(found, _)| found == position)
            });
            violations.extend(lacks.map(|(position, term)| {
                let (leader, leader_term) = (log.node, log.term);
                format!("node {leader} leads in term {leader_term} without {position}, which was committed in or before term {term}")
            }));
        }
        violations
    }

    fn compare(&mut self, node: NodeId, position: Position, entry: Entry) -> Option<String> {
        let known = self.entries.entry(position).or_insert(entry);
        let content_differs = known.digest != entry.digest;
        let predecessor_differs =
            matches!((known.previous, entry.previous), (Some(one), Some(other)) if one != other);
        known.previous = known.previous.or(entry.previous);
        (content_differs || predecessor_differs).then(|| {
            format!("the logs do not match: entry {position} of node {node} differs from the same entry of another node")
        })
    }

    /// Records `upto` and all entries before it as committed.
    fn commit(&mut self, log: LogSummary, upto: Position) -> Option<String> {
        let mut next = Some(upto);
        while let Some(position) = next {
            let previous = self.entries.get(&position).and_then(|entry| entry.previous);
            next = match self.committed.entry(position.index.0) {
                Slot::Vacant(slot) => {
                    slot.insert((position, log.term));
                    previous
                }
                Slot::Occupied(known) if known.get().0 != position => {
                    let (index, other, node) = (position.index, known.get().0, log.node);
                    return Some(format!(
                        "conflicting commits at index {index}: node {node} committed {position}, after {other}"
                    ));
                }
                Slot::Occupied(mut known) if known.get().1 > log.term => {
                    known.get_mut().1 = log.term;
                    previous
                }
                // All earlier entries are already recorded.
                Slot::Occupied(_) => None,
            };
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use quorate_types::Index;

    use super::*;

    /// Returns a position whose leader id equals its term. It is displayed as `term-leader-index`.
    fn at(term: u64, index: u64) -> Position {
        Position {
            term: Term(term),
            leader: NodeId(term),
            index: Index(index),
        }
    }

    /// Node, term, whether it leads, the number of committed entries, and each entry's term and digest.
    type Observation = (u64, u64, bool, usize, &'static [(u64, u64)]);

    fn observe(logs: &mut Logs, (node, term, leads, committed, entries): Observation) -> Vec<String> {
        let entries: Vec<(Position, u64)> = (0..)
            .zip(entries)
            .map(|(index, (term, digest))| (at(*term, index), *digest))
            .collect();
        let last_position = |count: usize| count.checked_sub(1).map(|last| entries[last].0);
        let log = LogSummary {
            node: NodeId(node),
            term: Term(term),
            leads,
            committed: last_position(committed),
            purged: None,
            last: last_position(entries.len()),
        };
        logs.check(log, |from, to| {
            let wanted = entries
                .iter()
                .filter(|(position, _)| (from..to).contains(&position.index.0));
            wanted.copied().collect()
        })
    }

    #[test]
    fn violations_of_raft_log_properties_are_reported() {
        let cases: &[(&str, &[Observation], Option<&str>)] = &[
            (
                "a follower replicates the leader's log",
                &[
                    (1, 1, true, 1, &[(1, 7), (1, 8)]),
                    (2, 1, false, 0, &[(1, 7)]),
                    (2, 1, false, 2, &[(1, 7), (1, 8)]),
                ],
                None,
            ),
            (
                "an uncommitted entry is replaced",
                &[
                    (1, 1, true, 1, &[(1, 7), (1, 8)]),
                    (2, 2, true, 2, &[(1, 7), (2, 9)]),
                    (1, 2, false, 2, &[(1, 7), (2, 9)]),
                ],
                None,
            ),
            (
                "an old leader does not know yet that a newer leader committed a different entry",
                &[
                    (2, 3, true, 3, &[(1, 7), (1, 8), (3, 9)]),
                    (1, 2, true, 1, &[(1, 7), (2, 6)]),
                ],
                None,
            ),
            (
                "one position has two contents",
                &[
                    (1, 1, true, 0, &[(1, 7), (1, 8)]),
                    (2, 1, false, 0, &[(1, 7), (1, 9)]),
                ],
                Some("do not match"),
            ),
            (
                "the predecessors differ",
                &[
                    (1, 3, false, 0, &[(1, 7), (3, 8)]),
                    (2, 3, false, 0, &[(2, 7), (3, 8)]),
                ],
                Some("do not match"),
            ),
            (
                "two entries are committed at one index",
                &[
                    (1, 1, true, 2, &[(1, 7), (1, 8)]),
                    (2, 2, false, 2, &[(1, 7), (2, 9)]),
                ],
                Some("committed 2-2-1, after"),
            ),
            (
                "a conflicting entry is committed indirectly, by committing a later index",
                &[
                    (1, 1, true, 2, &[(1, 7), (1, 8)]),
                    (2, 2, false, 3, &[(1, 7), (2, 9), (2, 9)]),
                ],
                Some("committed 2-2-1, after"),
            ),
            (
                "a leader lacks a committed entry",
                &[(1, 1, true, 2, &[(1, 7), (1, 8)]), (2, 2, true, 0, &[(1, 7)])],
                Some("leads in term 2 without 1-1-1"),
            ),
        ];
        for (name, seen, want) in cases {
            let mut logs = Logs::default();
            let mut violations: Vec<Vec<String>> =
                seen.iter().map(|seen| observe(&mut logs, *seen)).collect();
            let last = violations.pop().unwrap_or_default();
            assert!(violations.concat().is_empty(), "{name}: {violations:?}");
            match want {
                None => assert!(last.is_empty(), "{name}: {last:?}"),
                Some(want) => assert!(
                    last.iter().any(|violations| violations.contains(want)),
                    "{name}: {last:?}"
                ),
            }
            let again = observe(&mut logs, seen[seen.len() - 1]);
            assert!(again.is_empty(), "{name}: a violation is reported only once");
        }
    }
}
