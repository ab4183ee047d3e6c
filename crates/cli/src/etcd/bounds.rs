//! Replaces values that etcd accepts and `serve` does not with the nearest ones that it does.

use std::time::Duration;

use super::given::Given;
use crate::input::value::{duration, whole};
use crate::serve::{TXN_OPS_CEILING, Values};

const HOUR: Duration = Duration::from_secs(3_600);
const YEAR: Duration = Duration::from_secs(366 * 24 * 3_600);

/// The settings that take another value than their flag has. Adds a warning for each.
pub(super) fn nearest(given: &Given, warnings: &mut Vec<String>) -> Values {
    let at_most = |flag, max: u64| (whole(given.value(flag)?)? > max).then(|| max.to_string());
    let interval = given.value("watch-progress-notify-interval");
    let interval = interval.and_then(|text| duration(text, None).ok());
    let is_too_often =
        interval.is_some_and(|interval| !interval.is_zero() && interval < Duration::from_millis(100));
    let replacements = [
        ("max-txn-ops", at_most("max-txn-ops", TXN_OPS_CEILING)),
        (
            "max-request-bytes",
            at_most("max-request-bytes", quorate::REQUEST_BYTES_CEILING as u64),
        ),
        (
            "watch-progress-notify-interval",
            is_too_often.then(|| "100ms".to_owned()),
        ),
        ("auto-compaction-retention", retention(given).map(str::to_owned)),
    ];
    let mut values = Values::default();
    for (flag, nearest) in replacements {
        if let (Some(entry), Some(nearest)) = (given.get(flag), nearest) {
            warnings.push(format!(
                "{} is {}, which is out of range; using {nearest}",
                entry.origin, entry.value
            ));
            values.set(flag, nearest, entry.origin.clone());
        }
    }
    values
}

/// A retention that is too long turns compaction off, so that no history goes earlier than was asked for.
fn retention(given: &Given) -> Option<&'static str> {
    let text = given.value("auto-compaction-retention")?;
    if given
        .value("auto-compaction-mode")
        .is_some_and(|mode| mode.eq_ignore_ascii_case("revision"))
    {
        let is_too_long = match whole(text) {
            Some(revisions) => revisions > u64::from(u32::MAX),
            // etcd takes the nanoseconds of a duration as the number of revisions.
            None => duration(text, None).is_ok(),
        };
        return is_too_long.then_some("off");
    }
    match duration(text, Some(HOUR)).ok()? {
        retention if retention > YEAR => Some("off"),
        retention if !retention.is_zero() && retention < Duration::from_secs(1) => Some("1s"),
        _ => None,
    }
}
