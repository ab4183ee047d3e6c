//! The upper bound for allocating timestamps.
//!
//! Each reservation is a time range that no other reservation overlaps, whichever replica leads and however
//! late a proposal commits. So no timestamp is allocated twice. The leader allocates timestamps within its
//! range from memory, because there can be millions a second.

use quorate_format::v1;
use quorate_types::Timestamp;

use crate::refusal::{ParameterRule, Refusal};
use crate::reply::Reply;
use crate::table::{Rows, Table, TableTag, Value};
use crate::txn::Txn;

const BOUND: Table<(), Bound> = Table::new(TableTag::TimestampBound);

/// All allocated timestamps are before this millisecond.
struct Bound(u64);

impl Value<()> for Bound {
    fn encode(&self) -> Vec<u8> {
        prost::Message::encode_to_vec(&v1::TimestampBoundRow { until_ms: self.0 })
    }

    fn decode((): (), bytes: &[u8]) -> Option<Self> {
        let row: v1::TimestampBoundRow = prost::Message::decode(bytes).ok()?;
        Some(Self(row.until_ms))
    }
}

/// The first millisecond that is not reserved; 0 before the first reservation.
pub(crate) fn bound_ms(rows: &impl Rows) -> u64 {
    BOUND.get(rows, ()).map_or(0, |bound| bound.0)
}

/// Whether a row of this table is valid.
pub(crate) fn check(key: &[u8], value: &[u8]) -> bool {
    BOUND.decode(key, value).is_some()
}

/// Reserves the time from the last bound up to `until_ms`.
pub(crate) fn reserve(txn: &mut Txn<'_>, until_ms: u64) -> Result<Reply, Refusal> {
    if until_ms > Timestamp::PHYSICAL_MS_MAX {
        let rule = ParameterRule::Range {
            min: 0,
            max: Timestamp::PHYSICAL_MS_MAX,
        };
        return Err(Refusal::parameter("until_ms", rule));
    }
    let from_ms = bound_ms(txn);
    if until_ms <= from_ms {
        return Ok(Reply::TimestampsReserved {
            from_ms,
            until_ms: from_ms,
        });
    }
    BOUND.put(txn, (), &Bound(until_ms));
    Ok(Reply::TimestampsReserved { from_ms, until_ms })
}

#[cfg(test)]
mod tests {
    use crate::Command;
    use crate::feature::WORK;
    use crate::fixture::{Log, format_outcome};

    #[test]
    fn reservations_are_consecutive_and_never_overlap() {
        let mut log = Log::new();
        let reserve = |until_ms| Command::ReserveTimestamps { until_ms };
        assert_eq!(
            format_outcome(log.apply(&reserve(5))),
            "this request needs feature level 5, but the cluster is at 1"
        );
        assert!(log.apply(&Command::RaiseFeatureLevel { level: WORK }).is_ok());
        assert_eq!(log.machine.image().timestamp_bound_ms(), 0);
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
            assert_eq!(format_outcome(log.apply(&reserve(until_ms))), want);
            assert_eq!(log.machine.image().timestamp_bound_ms(), bound_ms);
        }
    }
}
