//! Measures the retention time of dropped segments across restarts.
//!
//! Log time jumps if the cluster starts with a wrong clock, so a new process cannot rely on a segment's age. Instead,
//! the leaders add up the time that they have seen pass.

use quorate_format::v1;
use quorate_state::{Table, TableTag, stored_row};
use quorate_types::LogTime;
use quorate_types::limits::DROPPED_SEGMENT_TTL_MS;

pub(crate) const PURGE_WAIT: Table<(), PurgeWait> = Table::new(TableTag::PurgeWait);

/// At least `elapsed_ms` have passed since the log time `since`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PurgeWait {
    pub(crate) since: LogTime,
    pub(crate) elapsed_ms: u64,
}

impl PurgeWait {
    /// Whether all that was dropped by `since` may be purged.
    pub(crate) fn is_over(self) -> bool {
        self.elapsed_ms >= DROPPED_SEGMENT_TTL_MS
    }
}

stored_row! {
    PurgeWait <=> v1::PurgeWaitRow { elapsed_ms; since_ms: since }
    key () = _ => [];
}
