//! Reads what is left of a damaged directory: the newest intact snapshot, and the entries that follow it
//! without a gap. Entries after a gap cannot be applied, because their results depend on the lost ones.

use std::io::Read;
use std::iter;
use std::path::{Path, PathBuf};

use quorate_types::{Index, Position, format_error_chain};

use super::bad_blocks::ZeroBadBlocks;
use super::chunks::{list_chunks, write_log};
use super::directory::DirectoryPaths;
use super::inspect::has_same_leader;
use super::record::Record;
use super::remains::intact_records;
use super::snapshot_dir::{position_of, scan_with};
use crate::error::OpenError;
use crate::snapshot::Snapshot;
use crate::store::{Entry, LogState};

/// What a salvage has found in a damaged data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SalvageReport {
    /// The first damaged file, and what is wrong with it.
    pub damage: String,
    /// The highest index that any file mentions. Damage at the end of the log may hide later entries.
    pub last_known: Index,
}

#[derive(Debug)]
pub(super) struct Salvage {
    pub(super) snapshot: Option<(Snapshot, PathBuf)>,
    pub(super) log: LogState,
    pub(super) report: SalvageReport,
    /// The entries after the snapshot.
    entries: Vec<Entry>,
    /// Records were lost since the last entry, and may have replaced it.
    is_after_gap: bool,
    /// The log has another entry than the snapshot at the snapshot's index, so its later entries never committed.
    contradicts_snapshot: bool,
}

impl Salvage {
    pub(super) fn read(directory: &DirectoryPaths, error: &OpenError) -> Result<Self, OpenError> {
        let snapshots = scan_with(&directory.snapshots, ZeroBadBlocks::open)
            .map_err(|error| OpenError::io("reading", &directory.snapshots, error))?;
        let purged = snapshots
            .newest
            .as_ref()
            .and_then(|(snapshot, _)| snapshot.id.last);
        let mut salvage = Self {
            snapshot: snapshots.newest,
            log: LogState {
                purged,
                ..LogState::default()
            },
            report: SalvageReport {
                damage: format_error_chain(error),
                last_known: Index(0),
            },
            entries: Vec::new(),
            is_after_gap: false,
            contradicts_snapshot: false,
        };
        for (path, _) in &snapshots.damaged {
            salvage.note(position_of(path));
        }
        let mut end = 0;
        for chunk in list_chunks(&directory.log)? {
            let mut bytes = Vec::new();
            ZeroBadBlocks::open(&chunk.path)
                .and_then(|mut file| file.read_to_end(&mut bytes))
                .map_err(|error| OpenError::io("reading", &chunk.path, error))?;
            for (record, range) in intact_records(&bytes, 0) {
                salvage.is_after_gap |= chunk.start + range.start as u64 != end;
                end = chunk.start + range.end as u64;
                salvage.apply(record);
            }
        }
        salvage.log.last = salvage.last();
        salvage.log.committed = salvage.log.committed.min(salvage.log.last).max(purged);
        Ok(salvage)
    }

    fn last(&self) -> Option<Position> {
        self.entries
            .last()
            .map(|entry| entry.position)
            .or(self.log.purged)
    }

    fn note(&mut self, position: Option<Position>) {
        let index = position.map_or(Index(0), |position| position.index);
        self.report.last_known = self.report.last_known.max(index);
    }

    fn truncate_from(&mut self, index: u64) {
        self.contradicts_snapshot &= index >= next_index(self.log.purged);
        while self
            .entries
            .pop_if(|entry| entry.position.index.0 >= index)
            .is_some()
        {}
    }

    fn apply(&mut self, record: Record) {
        match record {
            Record::Vote(vote) => self.log.vote = self.log.vote.max(Some(vote)),
            Record::Checkpoint(state) => {
                self.log.vote = self.log.vote.max(state.vote);
                self.note(state.last);
            }
            Record::Commit(position) | Record::PurgeUpto(position) => {
                self.log.committed = self.log.committed.max(Some(position));
                self.note(Some(position));
            }
            Record::TruncateAfter(keep) => self.truncate_from(next_index(keep)),
            Record::Entry(entry) => {
                let position = entry.position;
                self.note(Some(position));
                self.truncate_from(position.index.0);
                if let Some(last) = self.log.purged.filter(|last| last.index == position.index) {
                    self.contradicts_snapshot = position != last;
                }
                // Two neighbouring entries of one leader belong to the same log, whatever was lost between.
                let continues = |last: &Entry| has_same_leader(last.position, position);
                let is_same_log = !self.contradicts_snapshot
                    && (!self.is_after_gap || self.entries.last().is_none_or(continues));
                if is_same_log && position.index.0 == next_index(self.last()) && Some(position) > self.last()
                {
                    self.entries.push(entry);
                    self.is_after_gap = false;
                }
            }
        }
    }

    pub(super) fn write_log(&self, directory: &Path) -> Result<(), OpenError> {
        let start = LogState {
            last: self.log.purged,
            committed: self.log.purged,
            ..self.log
        };
        let entries = self.entries.iter().cloned().map(Record::Entry);
        write_log(directory, iter::once(Record::Checkpoint(start)).chain(entries))
    }
}

fn next_index(position: Option<Position>) -> u64 {
    position.map_or(0, |position| position.index.0.saturating_add(1))
}
