//! The index coordinator: the indexes of collections, and their builds for every segment.
//!
//! For each index, every flushed segment has a result, has one task, or needs no build. A result is recorded
//! once, in the transaction that ends its task. A failed build is retried with backoff. After
//! [`INDEX_FAILURES_MAX`](quorate_types::limits::INDEX_FAILURES_MAX) failures it is abandoned and reported as
//! failed, until the index is altered. Newly written segments are indexed before the backlog of a new index,
//! so that a large collection does not delay others.
//!
//! `rules` validates indexes against fields, `definition` stores them, `build` keeps the tasks and results,
//! and `progress` serves reads.

mod audit;
mod build;
mod command;
pub(crate) mod definition;
mod progress;
mod rules;

use crate::refusal::Refusal;
use crate::txn::Txn;

pub(crate) use audit::{check as audit, visit_row};
pub use build::{IndexOutcome, IndexResult};
pub(crate) use build::{build_next, built, give_up, is_within_limits, on_segment_event, remove_next};
pub use command::{AlterIndex, CreateIndex, DropIndex, IndexCommand, IndexReply};
pub use definition::FieldIndex;
pub(crate) use definition::{collection_dropped, describe, get, list};
pub use progress::{IndexProgress, IndexState, SegmentIndex};
pub(crate) use progress::{results, segments, statistics};
pub use rules::{IndexType, MetricType};

/// Executes a command on indexes.
pub(crate) fn decide(txn: &mut Txn<'_>, command: &IndexCommand) -> Result<IndexReply, Refusal> {
    match command {
        IndexCommand::Create(create) => definition::create(txn, create),
        IndexCommand::Alter(alter) => definition::alter(txn, alter),
        IndexCommand::Drop(drop) => definition::drop_index(txn, drop),
    }
}

#[cfg(test)]
mod tests;
