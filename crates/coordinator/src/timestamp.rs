//! The upper bound for allocating timestamps.
//!
//! The leader reserves time ranges through the log. Ranges never overlap, whichever replica leads and however
//! late a proposal commits. So no timestamp is allocated twice. The leader allocates timestamps within its
//! range from memory, because there can be millions a second.

use quorate_format::v1;
use quorate_state::{Rows, Table, TableTag, stored_row};

pub(crate) const BOUND: Table<(), TimestampBound> = Table::new(TableTag::TimestampBound);

/// All allocated timestamps are before this millisecond.
pub(crate) struct TimestampBound {
    pub(crate) until_ms: u64,
}

stored_row! {
    TimestampBound <=> v1::TimestampBoundRow { until_ms }
    key () = () => [];
}

/// The first millisecond that is not reserved; 0 before the first reservation.
pub(crate) fn bound_ms(rows: &impl Rows) -> u64 {
    BOUND.get(rows, ()).map_or(0, |bound| bound.until_ms)
}

pub(crate) fn is_valid_row(key: &[u8], value: &[u8]) -> bool {
    BOUND.decode(key, value).is_some()
}
