//! The events that a simulated worker reports.

use quorate_client::v1;

/// What a worker did with an assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    /// The worker holds the assignment. An index task is held while the index is built.
    Accepted,
    /// The worker holds a data channel under this fencing token.
    AcceptedWithToken(u64),
    /// The worker wrote rows from a channel, and the cluster accepted them.
    Wrote(WrittenBinlog),
    /// The worker built an index.
    Built,
    /// The worker released the assignment.
    Released,
    /// The assignment failed.
    Failed,
}

/// Rows of a segment that were written to a binlog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WrittenBinlog {
    /// The segment's id.
    pub segment_id: u64,
    /// The binlog's id.
    pub binlog_id: u64,
    /// The number of rows.
    pub rows: u64,
}

/// A worker's event, and the assignment that it concerns.
pub type Event<'a> = (Activity, &'a v1::Assignment);
