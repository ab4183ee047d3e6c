//! The effect of the log's records: its state, each entry's offset, and the chunks that are still needed.
//!
//! Opening applies each record that it reads, and the writer applies each record before writing it. So the
//! writer never stores a record or a checkpoint that opening would reject.

use std::collections::VecDeque;
use std::mem;

use quorate_types::Position;

use super::record::Record;
use crate::log_view::{LogView, Violation};
use crate::store::LogState;

/// All offsets count from the beginning of the whole log, including removed chunks.
pub(super) struct LogIndex {
    view: LogView,
    /// The offsets of the entries. The last one is that of the log's last entry.
    entries: VecDeque<u64>,
    /// Each chunk's offset, and the log's last position when the chunk began.
    chunks: VecDeque<(u64, Option<Position>)>,
}

impl LogIndex {
    /// Starts from the state in the first chunk's checkpoint, whose entries were in removed chunks.
    pub(super) fn new(state: LogState, tail_bytes: usize) -> Self {
        Self {
            view: LogView::new(state, next_index(state.last), Vec::new(), tail_bytes),
            entries: VecDeque::new(),
            chunks: VecDeque::new(),
        }
    }

    pub(super) fn state(&self) -> LogState {
        self.view.state()
    }

    /// Returns the view with its tail. The index keeps no entries in memory from now on.
    pub(super) fn take_view(&mut self) -> LogView {
        let without_tail = LogView::new(self.state(), self.view.first_index(), Vec::new(), 0);
        mem::replace(&mut self.view, without_tail)
    }

    /// Checks the record at `offset` against the log's invariants, and applies it.
    pub(super) fn apply(&mut self, record: Record, offset: u64) -> Result<(), Violation> {
        let before = self.state();
        match record {
            Record::Vote(vote) => drop(self.view.save_vote(vote)?),
            Record::Entry(entry) => {
                self.view.append(vec![entry], 0)?;
                self.entries.push_back(offset);
            }
            Record::Commit(position) => {
                if !self.view.save_committed(Some(position)) && before.committed != Some(position) {
                    return Err(format!("it commits {position}, which the log does not hold"));
                }
            }
            Record::TruncateAfter(keep) => {
                self.view.truncate_after(keep)?;
                self.entries.truncate(self.count_below(next_index(keep), before));
            }
            Record::PurgeUpto(upto) => {
                self.view.purge_upto(upto)?;
                self.entries
                    .drain(..self.count_below(next_index(Some(upto)), before));
            }
            Record::Checkpoint(state) if state == before => self.chunks.push_back((offset, state.last)),
            Record::Checkpoint(state) => {
                return Err(format!(
                    "its checkpoint {state:?} contradicts the chunks before it, {before:?}"
                ));
            }
        }
        Ok(())
    }

    /// The index and the offset of each entry that the log holds in `[from, to)`.
    pub(super) fn entries(&self, from: u64, to: u64) -> impl Iterator<Item = (u64, u64)> {
        let state = self.state();
        let first = next_index(state.last).saturating_sub(self.entries.len() as u64);
        let offsets = self.entries.range(self.count_below(from, state)..);
        (from.max(first)..to).zip(offsets.copied())
    }

    /// Forgets the oldest chunk and returns its offset, if it is closed and holds no entry that is needed.
    ///
    /// Compares positions, not indexes: a chunk may end with truncated entries of higher indexes.
    pub(super) fn pop_purged_chunk(&mut self) -> Option<u64> {
        let purged = self.state().purged?;
        let (_, last_in_oldest) = *self.chunks.get(1)?;
        let oldest = self.chunks.pop_front_if(|_| last_in_oldest <= Some(purged));
        oldest.map(|(start, _)| start)
    }

    /// How many of the entries have an index below `index`, given that they end at `state.last`.
    fn count_below(&self, index: u64, state: LogState) -> usize {
        let others = usize::try_from(next_index(state.last).saturating_sub(index));
        self.entries.len().saturating_sub(others.unwrap_or(usize::MAX))
    }
}

fn next_index(position: Option<Position>) -> u64 {
    position.map_or(0, |position| position.index.0.saturating_add(1))
}
