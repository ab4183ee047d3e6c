//! What a replica reports to the others about its program.

use prost::Message;
use quorate_machine::StateImage;

use super::state::State;

const ROWS_LISTED_MAX: usize = 32;

/// Replicas of different versions exchange this message: add fields, and never reuse a tag.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Report {
    #[prost(string, tag = "1")]
    pub(crate) build: String,
    #[prost(uint32, tag = "2")]
    pub(crate) supported_version: u32,
    /// All views have reached this revision.
    #[prost(uint64, tag = "3")]
    pub(crate) revision: u64,
    /// Nothing keeps leader code from running.
    #[prost(bool, tag = "4")]
    pub(crate) can_lead: bool,
    /// The last term in which a task kept failing, or 0.
    #[prost(uint64, tag = "5")]
    pub(crate) failed_term: u64,
    /// Every task has worked in this term or a later one.
    #[prost(uint64, tag = "6")]
    pub(crate) worked_term: u64,
    #[prost(message, repeated, tag = "7")]
    tables: Vec<TableReport>,
}

/// The undecodable rows of a table that a view follows.
#[derive(Clone, PartialEq, Message)]
struct TableReport {
    #[prost(string, tag = "1")]
    prefix: String,
    #[prost(uint64, tag = "2")]
    count: u64,
    /// In descending order.
    #[prost(message, repeated, tag = "3")]
    newest: Vec<RowId>,
}

#[derive(Clone, PartialEq, PartialOrd, Message)]
struct RowId {
    #[prost(uint64, tag = "1")]
    revision: u64,
    #[prost(string, tag = "2")]
    key: String,
}

impl Report {
    pub(crate) fn new(state: &State, image: &StateImage) -> Self {
        let reached = state.views.iter().map(|view| *view.reached.borrow());
        let mut tables = Vec::from_iter(state.undecodable().map(|(prefix, rows)| {
            let newest = rows.keys().rev().take(ROWS_LISTED_MAX).cloned();
            TableReport {
                prefix: prefix.clone(),
                count: rows.len() as u64,
                newest: newest.map(|(revision, key)| RowId { revision, key }).collect(),
            }
        }));
        tables.dedup();
        Self {
            build: state.build.clone(),
            supported_version: state.supported_version,
            revision: reached.fold(image.kv_revision().0, u64::min),
            can_lead: state.has_program
                && state.stalled_runtimes == 0
                && state.stuck_closure.is_none()
                && state.obstacle(image).is_none(),
            failed_term: state.failed_term,
            worked_term: state
                .tasks
                .values()
                .map(|task| task.worked_term)
                .min()
                .unwrap_or(0),
            tables,
        }
    }

    /// The revision of the newest undecodable row, or 0.
    pub(crate) fn newest_undecodable(&self) -> u64 {
        let newest = self.tables.iter().filter_map(|table| table.newest.first());
        newest.map(|row| row.revision).max().unwrap_or(0)
    }

    /// Whether this replica decodes a row that `other` cannot. Its views must have reached those rows.
    pub(crate) fn decodes_more_than(&self, other: &Self) -> bool {
        other.tables.iter().any(|theirs| {
            let mut own = self
                .tables
                .iter()
                .filter(|own| own.prefix == theirs.prefix)
                .peekable();
            own.peek().is_some()
                && own.all(|own| own.count < theirs.count || theirs.newest.iter().any(|row| own.decodes(row)))
        })
    }
}

impl TableReport {
    fn decodes(&self, row: &RowId) -> bool {
        let would_be_listed = self.newest.len() as u64 == self.count || self.newest.last() < Some(row);
        would_be_listed && !self.newest.contains(row)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(prefix: &str, count: u64, newest: &[u64]) -> Report {
        let newest = newest
            .iter()
            .map(|&revision| RowId {
                revision,
                key: String::new(),
            })
            .collect();
        Report {
            tables: vec![TableReport {
                prefix: prefix.to_owned(),
                count,
                newest,
            }],
            ..Report::default()
        }
    }

    #[test]
    fn a_peer_decodes_more_only_if_its_report_proves_it() {
        let own = report("a", 2, &[7, 5]);
        for (name, peer, want) in [
            ("the same rows", report("a", 2, &[7, 5]), false),
            ("fewer rows", report("a", 1, &[7]), true),
            ("more rows", report("a", 3, &[8, 7, 5]), false),
            ("more, but other rows", report("a", 3, &[9, 8, 7]), true),
            ("a list that ends too early", report("a", 9, &[9, 8]), false),
            ("no view of the table", report("b", 0, &[]), false),
        ] {
            assert_eq!(peer.decodes_more_than(&own), want, "{name}");
        }
    }
}
