//! The coordinator's transaction, and the object counts that its handlers keep up to date.

/// The number of objects of each kind. Snapshots omit these counts, and a restore recounts the rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct ObjectCounts {
    pub databases: u64,
    pub collections: u64,
    pub partitions: u64,
    pub aliases: u64,
    pub sessions: u64,
    /// Sum over all collections of shards times partitions.
    pub capacity: u64,
}

pub(crate) type Txn<'a> = quorate_state::Txn<'a, ObjectCounts>;
