//! Limits the size of the key-value pairs (rows) in a transaction's result, because every replica builds that
//! result and caches it for retries.
//!
//! The constants affect replicated state, so changing one needs a new feature level (cluster version).

use std::ops::Deref;
use std::sync::Arc;

use quorate_state::{Row, feature};

const RESULT_BYTES_MAX: usize = 64 * 1024;
/// Added for each row, so that the number of rows that a replica scans is bounded too.
const ROW_OVERHEAD_BYTES: usize = 64;

pub(crate) enum ResultBudget {
    Unlimited,
    BytesLeft(usize),
    Exceeded,
}

impl ResultBudget {
    pub(crate) fn for_feature_level(feature_level: u32) -> Self {
        if feature_level >= feature::BOUNDED_RESULTS {
            Self::BytesLeft(RESULT_BYTES_MAX)
        } else {
            Self::Unlimited
        }
    }

    /// Charges `rows` to the budget, and returns whether all fit. Stops at the first row that exceeds it.
    pub(crate) fn admits<'a, K: Deref<Target = [u8]> + 'a>(
        &mut self,
        rows: impl IntoIterator<Item = (&'a K, &'a Arc<Row>)>,
    ) -> bool {
        if let Self::BytesLeft(left) = *self {
            let left = rows.into_iter().try_fold(left, |left, (key, row)| {
                left.checked_sub(ROW_OVERHEAD_BYTES + key.len() + row.value.len())
            });
            *self = left.map_or(Self::Exceeded, Self::BytesLeft);
        }
        !self.is_exceeded()
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        matches!(self, Self::Exceeded)
    }
}
