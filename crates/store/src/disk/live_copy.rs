//! Recognises the log of a directory that was copied file by file while its replica ran.
//!
//! The replica overwrites the [`padding`] of its last chunk while the backup tool reads it. So the copy can have
//! padding, and later writes after it. Up to that padding, it is the log as it was at some time during the copy.
//!
//! A disk that has lost a synced sector leaves the same bytes, and those writes were acknowledged. So a replica
//! treats such a log as damaged. Only a recovery or a fork ends the log there, because their operator accepts that
//! the latest writes may be missing.

use std::fs;
use std::path::Path;

use quorate_types::Index;

use super::chunks::list_chunks;
use super::inspect::{LogScan, inspect_chunks};
use super::padding;
use super::record::Record;
use super::remains::intact_records;
use super::salvage::SalvageReport;
use crate::error::OpenError;

/// Returns the log before the padding, and what follows it, if a live copy explains `error`, with which the log in
/// `directory` failed to open.
pub(super) fn read(directory: &Path, error: &OpenError) -> Option<(LogScan, SalvageReport)> {
    let OpenError::LogDamaged { path, offset, .. } = error else {
        return None;
    };
    let mut chunks = list_chunks(directory).ok()?;
    let last = chunks.iter_mut().rfind(|chunk| chunk.bytes > 0);
    let last = last.filter(|last| last.path == *path)?;
    let bytes = fs::read(path).ok()?;
    let end = padding::find(&bytes, usize::try_from(*offset).ok()?.min(bytes.len()));
    last.bytes = end as u64;
    let log = inspect_chunks(chunks, true, 0).ok()?;
    let later = intact_records(&bytes, end).filter_map(|(record, _)| match record {
        Record::Entry(entry) => Some(entry.position.index),
        _ => None,
    });
    let report = SalvageReport {
        damage: format!(
            "{} has a gap at byte {end}, as if it was copied while its replica was writing",
            path.display()
        ),
        last_known: later.max().unwrap_or(Index(0)),
    };
    Some((log, report))
}
