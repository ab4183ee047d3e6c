//! Reserves time ranges, so that no two leaders allocate timestamps from the same range.

use quorate_state::check_range;
use quorate_types::Timestamp;

use crate::rejection::CoordinatorRejection as Rejection;
use crate::reply::CoordinatorReply as Reply;
use crate::timestamp::{self, BOUND, TimestampBound};
use crate::txn::Txn;

/// Reserves the time from the end of the last reservation (the bound) up to `until_ms`.
pub(crate) fn reserve(txn: &mut Txn<'_>, until_ms: u64) -> Result<Reply, Rejection> {
    check_range("until_ms", until_ms, 0, Timestamp::PHYSICAL_MS_MAX)?;
    let from_ms = timestamp::bound_ms(txn);
    if until_ms <= from_ms {
        return Ok(Reply::TimestampsReserved {
            from_ms,
            until_ms: from_ms,
        });
    }
    BOUND.put(txn, (), &TimestampBound { until_ms });
    Ok(Reply::TimestampsReserved { from_ms, until_ms })
}

#[cfg(test)]
mod tests {
    use quorate_state::feature;

    use crate::command::CoordinatorCommand as Command;
    use crate::fixture::{TestState, format_outcome};

    #[test]
    fn reservations_are_consecutive_and_never_overlap() {
        let mut state = TestState::at_feature_level(feature::WORK);
        let reserve = |until_ms| Command::ReserveTimestamps { until_ms };

        assert_eq!(state.image().timestamp_bound_ms(), 0);
        let cases = [
            (0, "TimestampsReserved { from_ms: 0, until_ms: 0 }", 0),
            (500, "TimestampsReserved { from_ms: 0, until_ms: 500 }", 500),
            (800, "TimestampsReserved { from_ms: 500, until_ms: 800 }", 800),
            (800, "TimestampsReserved { from_ms: 800, until_ms: 800 }", 800),
            (3, "TimestampsReserved { from_ms: 800, until_ms: 800 }", 800),
            (
                1 << 46,
                "the parameter until_ms must be from 0 to 70368744177663",
                800,
            ),
            (
                (1 << 46) - 1,
                "TimestampsReserved { from_ms: 800, until_ms: 70368744177663 }",
                (1 << 46) - 1,
            ),
        ];
        for (until_ms, want, bound_ms) in cases {
            assert_eq!(format_outcome(state.apply(&reserve(until_ms))), want);
            assert_eq!(state.image().timestamp_bound_ms(), bound_ms);
        }
    }
}
