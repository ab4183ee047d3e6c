//! The in-memory view of the log: its positions, vote and newest entries (the *tail*), including writes that
//! are not yet durable.
//!
//! Every log invariant is checked here, in call order, before a write is queued. The disk and memory stores
//! therefore accept the same writes, and the disk never gets a write that it would reject.

use std::collections::VecDeque;

use quorate_types::Position;

use crate::limits::ENTRY_BYTES_MAX;
use crate::store::{Entry, LogState, Vote};

/// An entry's size on disk beyond its payload: the record's type, position, payload header and checksum.
pub(crate) const ENTRY_OVERHEAD_BYTES: usize = 45;

#[derive(Debug, Clone)]
pub(crate) enum LogWrite {
    Append(Vec<Entry>),
    Vote(Vote),
    /// `is_verified`: the tail holds the entry at `keep`, so its position need not be checked on disk.
    Truncate {
        keep: Option<Position>,
        is_verified: bool,
    },
    /// `is_verified`: the tail holds the entry at `upto`, so its position need not be checked on disk.
    Purge {
        upto: Position,
        is_verified: bool,
    },
    /// Empties the log, which continues after `upto`. Only old entries up to `keep` are known to be valid.
    Reset {
        upto: Position,
        keep: Option<Position>,
    },
}

impl LogWrite {
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Append(entries) => entries.iter().map(entry_bytes).sum(),
            _ => ENTRY_OVERHEAD_BYTES,
        }
    }

    pub(crate) fn entries(&self) -> usize {
        match self {
            Self::Append(entries) => entries.len(),
            _ => 0,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Lookup {
    InMemory(Vec<Entry>),
    /// The entries in this index range are older than the tail, and must be read from disk.
    OnDisk {
        from: u64,
        to: u64,
    },
}

/// A description of an invariant that a caller broke.
pub(crate) type Violation = String;

#[derive(Debug, Clone)]
struct TailEntry {
    entry: Entry,
    sequence: u64, // The sequence number of the queued write that appended the entry.
}

/// The log's state and its tail. An entry leaves the tail only if it is durable and the tail is too large.
///
/// # Invariants
///
/// - The tail is a suffix of the log: it has no gap, ends at `state.last`, and holds no purged entry.
/// - Its entries are in the order in which their writes were queued, so the durable ones come first.
/// - `tail_bytes` is the size of the tail.
#[derive(Debug, Clone)]
pub(crate) struct LogView {
    state: LogState,
    /// Meaningless while the log is empty.
    first_index: u64,
    tail: VecDeque<TailEntry>,
    tail_bytes: usize,
    tail_bytes_max: usize,
    durable_sequence: u64,
}

impl LogView {
    /// Creates a view of a durable log. `tail` holds its newest entries, up to `state.last`.
    pub(crate) fn new(state: LogState, first_index: u64, tail: Vec<Entry>, tail_bytes_max: usize) -> Self {
        let tail_bytes = tail.iter().map(entry_bytes).sum();
        let tail = tail
            .into_iter()
            .map(|entry| TailEntry { entry, sequence: 0 })
            .collect();
        Self {
            state,
            first_index,
            tail,
            tail_bytes,
            tail_bytes_max,
            durable_sequence: 0,
        }
    }

    pub(crate) fn state(&self) -> LogState {
        self.state
    }

    /// The index of the log's first entry, or of the next one if the log is empty.
    pub(crate) fn first_index(&self) -> u64 {
        self.first_index
    }

    pub(crate) fn tail_bytes(&self) -> usize {
        self.tail_bytes
    }

    pub(crate) fn read(&self, from: u64, to: u64, bytes_max: usize) -> Lookup {
        let end = self.state.last.map_or(0, |last| last.index.0.saturating_add(1));
        let (from, to) = (from.max(self.first_index), to.min(end));
        if from >= to || self.is_empty() {
            return Lookup::InMemory(Vec::new());
        }
        let tail_first = self.tail.front().map_or(end, |item| item.entry.position.index.0);
        if from < tail_first {
            return Lookup::OnDisk {
                from,
                to: to.min(tail_first),
            };
        }
        let (skip, take) = (offset(tail_first, from), offset(from, to));
        let wanted = self
            .tail
            .iter()
            .skip(skip)
            .take(take)
            .map(|item| item.entry.clone());
        Lookup::InMemory(take_within_bytes(wanted, bytes_max))
    }

    pub(crate) fn append(&mut self, entries: Vec<Entry>, sequence: u64) -> Result<LogWrite, Violation> {
        let mut last = self.state.last;
        for entry in &entries {
            let position = entry.position;
            if let Some(last) = last
                && (position.index.0 != last.index.0.saturating_add(1) || position <= last)
            {
                return Err(format!("entry {position} was appended after {last}"));
            }
            if entry.payload.len() > ENTRY_BYTES_MAX {
                return Err(format!(
                    "entry {position} has a payload of {} bytes",
                    entry.payload.len()
                ));
            }
            last = Some(position);
        }
        if let (true, Some(entry)) = (self.is_empty(), entries.first()) {
            self.first_index = entry.position.index.0;
        }
        for entry in &entries {
            self.tail_bytes += entry_bytes(entry);
            let entry = entry.clone();
            self.tail.push_back(TailEntry { entry, sequence });
        }
        self.state.last = last;
        self.evict();
        Ok(LogWrite::Append(entries))
    }

    pub(crate) fn save_vote(&mut self, vote: Vote) -> Result<LogWrite, Violation> {
        if let Some(saved) = self.state.vote.filter(|saved| *saved > vote) {
            return Err(format!("vote {vote:?} was saved after {saved:?}"));
        }
        self.state.vote = Some(vote);
        Ok(LogWrite::Vote(vote))
    }

    /// Saves the commit position if it is above the saved one and within the log. Returns whether it did.
    pub(crate) fn save_committed(&mut self, committed: Option<Position>) -> bool {
        let advances = committed > self.state.committed && committed <= self.state.last;
        if advances {
            self.state.committed = committed;
        }
        advances
    }

    /// Returns the write to queue, or `None` when there is nothing to remove.
    pub(crate) fn truncate_after(&mut self, keep: Option<Position>) -> Result<Option<LogWrite>, Violation> {
        let LogState {
            committed,
            purged,
            last,
            ..
        } = self.state;
        let index = |position: Option<Position>| position.map(|p| p.index);
        if index(keep) >= index(last) {
            let conflicts = index(keep) == index(last) && keep != last;
            return match conflicts {
                true => Err(format!("the log ends at {last:?}, not at {keep:?}")),
                false => Ok(None),
            };
        }
        if keep < committed || index(keep) < index(committed) {
            return Err(format!(
                "truncation after {keep:?} would remove {committed:?}, which is committed"
            ));
        }
        if keep < purged || index(keep) < index(purged) {
            return Err(format!(
                "truncation after {keep:?}, but the log is purged up to {purged:?}"
            ));
        }
        let is_verified = keep.map_or(Ok(true), |keep| self.tail_holds(keep))?;
        let next = keep.map_or(0, |p| p.index.0.saturating_add(1));
        while self
            .tail
            .back()
            .is_some_and(|item| item.entry.position.index.0 >= next)
        {
            self.tail_bytes -= self.tail.pop_back().map_or(0, |item| entry_bytes(&item.entry));
        }
        // During replay, `first_index` may come from a checkpoint that lies beyond this truncation.
        self.first_index = self.first_index.min(next);
        self.state.last = keep;
        Ok(Some(LogWrite::Truncate { keep, is_verified }))
    }

    /// Returns the write to queue, or `None` when there is nothing to remove.
    pub(crate) fn purge_upto(&mut self, upto: Position) -> Result<Option<LogWrite>, Violation> {
        let LogState {
            committed,
            purged,
            last,
            ..
        } = self.state;
        if purged.is_some_and(|purged| upto.index <= purged.index) {
            return Ok(None);
        }
        let write = if last.is_none_or(|last| upto.index > last.index) {
            // A snapshot was installed. Uncommitted entries may conflict with the snapshot, even if their
            // term is higher, so the old last position must not be kept.
            if committed > Some(upto) {
                return Err(format!("purge up to {upto}, but {committed:?} is committed"));
            }
            let keep = committed.max(purged);
            LogWrite::Reset { upto, keep }
        } else {
            let is_verified = self.tail_holds(upto)?;
            LogWrite::Purge { upto, is_verified }
        };
        while self
            .tail
            .front()
            .is_some_and(|item| item.entry.position.index <= upto.index)
        {
            self.tail_bytes -= self.tail.pop_front().map_or(0, |item| entry_bytes(&item.entry));
        }
        self.first_index = self.first_index.max(upto.index.0.saturating_add(1));
        self.state.purged = Some(upto);
        if matches!(write, LogWrite::Reset { .. }) {
            self.state.last = Some(upto);
        }
        Ok(Some(write))
    }

    pub(crate) fn mark_durable(&mut self, sequence: u64) {
        self.durable_sequence = self.durable_sequence.max(sequence);
        self.evict();
    }

    /// Checks the invariants at the tail's ends, in debug builds.
    pub(crate) fn debug_check(&self) {
        debug_assert_eq!(self.tail.is_empty(), self.tail_bytes == 0);
        let Some((oldest, newest)) = self.tail.front().zip(self.tail.back()) else {
            return;
        };
        let (first, last) = (oldest.entry.position, newest.entry.position);
        debug_assert_eq!(Some(last), self.state.last);
        debug_assert_eq!(offset(first.index.0, last.index.0) + 1, self.tail.len());
        debug_assert!(self.state.purged.is_none_or(|purged| purged.index < first.index));
        debug_assert!(oldest.sequence <= newest.sequence);
    }

    fn is_empty(&self) -> bool {
        self.state.last.is_none_or(|last| self.state.purged == Some(last))
    }

    /// Whether the tail holds the entry at this position. A different entry at that index is a violation.
    fn tail_holds(&self, position: Position) -> Result<bool, Violation> {
        let first = self.tail.front().map(|item| item.entry.position.index);
        let Some(first) = first.filter(|first| *first <= position.index) else {
            return Ok(false);
        };
        let item = self.tail.get(offset(first.0, position.index.0));
        match item.map(|item| item.entry.position) {
            Some(item) if item != position => Err(format!("the log holds {item}, not {position}")),
            item => Ok(item.is_some()),
        }
    }

    fn evict(&mut self) {
        while self.tail_bytes > self.tail_bytes_max {
            let durable_sequence = self.durable_sequence;
            let Some(item) = self.tail.pop_front_if(|item| item.sequence <= durable_sequence) else {
                return;
            };
            self.tail_bytes -= entry_bytes(&item.entry);
        }
    }
}

/// The longest prefix of `entries` whose payloads fit in `bytes_max`, but at least one entry.
pub(crate) fn take_within_bytes(entries: impl Iterator<Item = Entry>, bytes_max: usize) -> Vec<Entry> {
    let mut taken = Vec::new();
    let mut bytes = 0_usize;
    for entry in entries {
        bytes = bytes.saturating_add(entry.payload.len());
        if bytes > bytes_max && !taken.is_empty() {
            break;
        }
        taken.push(entry);
    }
    taken
}

fn entry_bytes(entry: &Entry) -> usize {
    entry.payload.len() + ENTRY_OVERHEAD_BYTES
}

fn offset(from: u64, to: u64) -> usize {
    usize::try_from(to.saturating_sub(from)).unwrap_or(usize::MAX)
}

#[cfg(test)]
pub(crate) mod sample {
    use bytes::Bytes;
    use quorate_types::{Index, NodeId, Term};

    use super::*;
    use crate::store::EntryKind;

    pub(crate) fn pos(term: u64, index: u64) -> Position {
        Position {
            term: Term(term),
            leader: NodeId(1),
            index: Index(index),
        }
    }

    pub(crate) fn entry(term: u64, index: u64) -> Entry {
        Entry {
            position: pos(term, index),
            kind: EntryKind::Command,
            payload: Bytes::from(format!("entry {term}/{index}")),
        }
    }

    pub(crate) fn entries(term: u64, indexes: std::ops::Range<u64>) -> Vec<Entry> {
        indexes.map(|index| entry(term, index)).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::sample::{entries, entry, pos};
    use super::*;

    enum Step {
        Append(Vec<Entry>),
        Commit(Position),
        Truncate(Option<Position>),
        Purge(Position),
        Vote(u64),
    }
    use Step::{Append, Commit, Purge, Truncate};

    fn run(steps: Vec<Step>) -> Result<LogView, Violation> {
        let mut view = LogView::new(LogState::default(), 0, Vec::new(), usize::MAX);
        for step in steps {
            match step {
                Append(entries) => drop(view.append(entries, 1)?),
                Commit(position) => drop(view.save_committed(Some(position))),
                Truncate(keep) => drop(view.truncate_after(keep)?),
                Purge(upto) => drop(view.purge_upto(upto)?),
                Step::Vote(term) => {
                    let term = quorate_types::Term(term);
                    drop(view.save_vote(Vote {
                        term,
                        ..Vote::default()
                    })?);
                }
            }
        }
        Ok(view)
    }

    #[test]
    fn valid_writes_are_applied() {
        type Want = (Option<Position>, Option<Position>, Vec<u64>);
        let cases: Vec<(&str, Vec<Step>, Want)> = vec![
            ("no writes", vec![], (None, None, vec![])),
            (
                "an empty log accepts any first index",
                vec![Append(entries(1, 5..7))],
                (None, Some(pos(1, 6)), vec![5, 6]),
            ),
            (
                "a truncated tail is written again in a higher term",
                vec![
                    Append(entries(1, 0..4)),
                    Truncate(Some(pos(1, 1))),
                    Append(entries(2, 2..3)),
                ],
                (None, Some(pos(2, 2)), vec![0, 1, 2]),
            ),
            (
                "truncation beyond the end does nothing",
                vec![Append(entries(1, 0..2)), Truncate(Some(pos(1, 9)))],
                (None, Some(pos(1, 1)), vec![0, 1]),
            ),
            (
                "a purge removes the oldest entries",
                vec![Append(entries(1, 0..4)), Purge(pos(1, 1)), Purge(pos(1, 0))],
                (Some(pos(1, 1)), Some(pos(1, 3)), vec![2, 3]),
            ),
            (
                "an append after a purge of all entries",
                vec![
                    Append(entries(1, 0..2)),
                    Purge(pos(1, 1)),
                    Append(entries(1, 2..3)),
                ],
                (Some(pos(1, 1)), Some(pos(1, 2)), vec![2]),
            ),
            (
                "a snapshot of a lower term replaces an uncommitted tail of a higher term",
                vec![
                    Append(entries(5, 0..3)),
                    Purge(pos(3, 10)),
                    Append(entries(6, 11..12)),
                ],
                (Some(pos(3, 10)), Some(pos(6, 11)), vec![11]),
            ),
            (
                "a purge that ends just before the first entry",
                vec![Append(entries(1, 2..4)), Purge(pos(1, 1))],
                (Some(pos(1, 1)), Some(pos(1, 3)), vec![2, 3]),
            ),
        ];
        for (name, steps, want) in cases {
            let view = run(steps).unwrap_or_else(|violation| panic!("{name}: {violation}"));
            let Lookup::InMemory(found) = view.read(0, u64::MAX, usize::MAX) else {
                panic!("{name}: the whole log should be in memory");
            };
            let found = found.iter().map(|e| e.position.index.0).collect();
            assert_eq!((view.state().purged, view.state().last, found), want, "{name}");
        }
    }

    #[test]
    fn invalid_writes_are_rejected() {
        let cases: Vec<(&str, Vec<Step>)> = vec![
            (
                "index gap",
                vec![Append(entries(1, 0..2)), Append(entries(1, 3..4))],
            ),
            (
                "an index gap within one append",
                vec![Append(vec![entry(1, 0), entry(1, 2)])],
            ),
            (
                "a decreasing term",
                vec![Append(entries(2, 0..2)), Append(entries(1, 2..3))],
            ),
            (
                "an append below the purged index",
                vec![
                    Append(entries(1, 0..2)),
                    Purge(pos(1, 5)),
                    Append(entries(1, 2..3)),
                ],
            ),
            (
                "truncation of committed entries",
                vec![
                    Append(entries(1, 0..3)),
                    Commit(pos(1, 1)),
                    Truncate(Some(pos(1, 0))),
                ],
            ),
            (
                "truncation of everything when something is committed",
                vec![Append(entries(1, 0..3)), Commit(pos(1, 0)), Truncate(None)],
            ),
            (
                "truncation of purged entries",
                vec![
                    Append(entries(1, 0..3)),
                    Purge(pos(1, 1)),
                    Truncate(Some(pos(1, 0))),
                ],
            ),
            (
                "truncation after a position with the wrong term",
                vec![Append(entries(1, 0..3)), Truncate(Some(pos(2, 1)))],
            ),
            (
                "truncation after the last index with the wrong term",
                vec![Append(entries(1, 0..3)), Truncate(Some(pos(2, 2)))],
            ),
            (
                "a purge up to a position with the wrong term",
                vec![Append(entries(1, 0..3)), Purge(pos(2, 1))],
            ),
            (
                "a snapshot below the committed position",
                vec![Append(entries(5, 0..3)), Commit(pos(5, 2)), Purge(pos(3, 10))],
            ),
            ("a decreasing vote", vec![Step::Vote(2), Step::Vote(1)]),
        ];
        for (name, steps) in cases {
            assert!(run(steps).is_err(), "{name}");
        }
    }

    #[test]
    fn commit_position_only_advances_within_the_log() {
        let mut view = run(vec![Append(entries(1, 0..3))]).unwrap();
        let cases = [
            (None, false),
            (Some(pos(1, 5)), false),
            (Some(pos(1, 1)), true),
            (Some(pos(1, 1)), false),
            (Some(pos(1, 0)), false),
            (Some(pos(1, 2)), true),
        ];
        for (committed, want) in cases {
            assert_eq!(view.save_committed(committed), want, "{committed:?}");
        }
        assert_eq!(view.state().committed, Some(pos(1, 2)));
    }

    #[test]
    fn tail_evicts_only_durable_entries() {
        let entry_size = entry_bytes(&entry(1, 0));
        let mut view = LogView::new(LogState::default(), 0, Vec::new(), 2 * entry_size);
        view.append(entries(1, 0..4), 1).unwrap();
        view.append(entries(1, 4..6), 2).unwrap();
        assert_eq!(view.tail.len(), 6, "nothing is durable yet");
        view.mark_durable(1);
        assert_eq!(view.tail.len(), 2);
        assert_eq!(
            view.read(1, 6, usize::MAX),
            Lookup::OnDisk { from: 1, to: 4 },
            "the entries on disk are read first"
        );
        assert_eq!(view.read(4, 9, usize::MAX), Lookup::InMemory(entries(1, 4..6)));
        assert_eq!(view.tail_bytes, 2 * entry_size);
    }

    #[test]
    fn read_respects_the_byte_limit_but_returns_at_least_one_entry() {
        let view = run(vec![Append(entries(1, 0..4))]).unwrap();
        let bytes = entry(1, 0).payload.len();
        for (bytes_max, want) in [(0, 1), (bytes, 1), (2 * bytes, 2), (usize::MAX, 4)] {
            assert_eq!(
                view.read(0, 4, bytes_max),
                Lookup::InMemory(entries(1, 0..want)),
                "{bytes_max}"
            );
        }
        assert_eq!(view.read(3, 3, usize::MAX), Lookup::InMemory(vec![]));
        assert_eq!(view.read(4, 9, usize::MAX), Lookup::InMemory(vec![]));
    }
}
