//! The index coordinator's duties: indexes of collections, and their builds for every segment.
//!
//! Promises: for every index and every flushed segment there is a result, or one task that somebody builds or will, or nothing
//! to build; what was built is written down once, in the transaction that ends its task. A build that fails rests and is tried
//! again, [`INDEX_FAILURES_MAX`](quorate_types::limits::INDEX_FAILURES_MAX) times; then it is given up and shown, until the index
//! is altered. A segment that was just written is indexed before those that were there when an index was created: whoever
//! indexes a large collection makes nobody else wait.
//!
//! Where things are: `rules` knows which index fits which field, `definition` keeps what owners define, `build` the tasks
//! and results, `progress` answers readers.

mod audit;
mod build;
mod command;
pub(crate) mod definition;
mod progress;
mod rules;

use crate::refusal::Refusal;
use crate::txn::Txn;

pub(crate) use audit::{check as audit, meet};
pub use build::{IndexOutcome, IndexResult};
pub(crate) use build::{build_next, built, can_be_kept, follow, forget_next, give_up};
pub use command::{AlterIndex, CreateIndex, DropIndex, IndexCommand, IndexReply};
pub use definition::FieldIndex;
pub(crate) use definition::{collection_dropped, describe, get, list};
pub use progress::{IndexProgress, IndexState, SegmentIndex};
pub(crate) use progress::{results, segments, statistics};
pub use rules::{IndexType, MetricType};

/// Decides a command on indexes.
pub(crate) fn decide(txn: &mut Txn<'_>, command: &IndexCommand) -> Result<IndexReply, Refusal> {
    match command {
        IndexCommand::Create(create) => definition::create(txn, create),
        IndexCommand::Alter(alter) => definition::alter(txn, alter),
        IndexCommand::Drop(drop) => definition::drop_index(txn, drop),
    }
}

#[cfg(test)]
mod tests;
