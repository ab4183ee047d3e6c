//! Binlogs: the files that a data node wrote for a segment in one batch.
//!
//! A binlog has one id, and one file for each field. A file's name is derived from the segment, the field and
//! the id, so no names are stored.

use std::collections::BTreeSet;

use quorate_format::v1;
use quorate_state::{ValueRule, check_count, coded_enum, stored_with};
use quorate_types::limits::{BINLOG_FIELDS_MAX, BINLOGS_PER_SAVE_MAX};

use crate::rejection::CoordinatorRejection as Rejection;

coded_enum! {
    /// What the files of a binlog contain.
    BinlogKind {
        Insert = 1 => "rows",
        Delete = 2 => "deletes",
        Statistics = 3 => "statistics",
    }
}

/// The files that a data node wrote for a segment in one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Binlog {
    /// The id, which is allocated before the files are written.
    pub id: u64,
    /// What the files contain.
    pub kind: BinlogKind,
    /// The number of rows in each file.
    pub rows: u64,
    /// One file for each field.
    pub files: Vec<BinlogFile>,
}

/// A field's file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BinlogFile {
    /// The field's id.
    pub field: u64,
    /// The size of the file.
    pub bytes: u64,
}

impl Binlog {
    /// The total size of the files.
    pub fn bytes(&self) -> u64 {
        let files = self.files.iter();
        files.fold(0, |sum, file| sum.saturating_add(file.bytes))
    }

    fn to_proto(&self) -> v1::Binlog {
        v1::Binlog {
            id: self.id,
            kind: self.kind.number(),
            rows: self.rows,
            fields: self.files.iter().map(|file| file.field).collect(),
            bytes: self.files.iter().map(|file| file.bytes).collect(),
        }
    }

    /// Returns `None` if the message is invalid, or its kind is unknown to this version.
    fn from_proto(binlog: v1::Binlog) -> Option<Self> {
        if binlog.fields.len() != binlog.bytes.len() {
            return None;
        }
        let files = binlog.fields.into_iter().zip(binlog.bytes);
        Some(Self {
            id: binlog.id,
            kind: BinlogKind::from_number(binlog.kind)?,
            rows: binlog.rows,
            files: files.map(|(field, bytes)| BinlogFile { field, bytes }).collect(),
        })
    }
}

stored_with! {
    Binlog => v1::Binlog, "a binlog", Binlog::to_proto, Binlog::from_proto;
}

/// Validates binlogs without reading the state.
pub(crate) fn check(parameter: &str, binlogs: &[Binlog]) -> Result<(), Rejection> {
    check_count(parameter, binlogs.len(), BINLOGS_PER_SAVE_MAX)?;
    let ids: BTreeSet<_> = binlogs.iter().map(|binlog| binlog.id).collect();
    if ids.len() < binlogs.len() {
        return Err(Rejection::invalid(parameter, ValueRule::Duplicate));
    }
    for binlog in binlogs {
        if binlog.id == 0 {
            return Err(Rejection::invalid(format!("{parameter}.id"), ValueRule::Empty));
        }
        check_count(
            &format!("{parameter}.files"),
            binlog.files.len(),
            BINLOG_FIELDS_MAX,
        )?;
    }
    Ok(())
}
