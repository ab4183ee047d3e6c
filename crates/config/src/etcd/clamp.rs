//! Clamps flag values that etcd accepts but `quorate serve` does not to the nearest supported value.

use std::time::Duration;

use quorate_etcd::limits::REQUEST_BYTES_CEILING;

use super::flags::Flags;
use crate::compaction::{HOUR, RETENTION_MAX, RETENTION_MIN};
use crate::raw::RawSettings;
use crate::settings::TXN_OPS_CEILING;
use crate::value::{duration, whole_number};

/// Returns the nearest valid value for each flag that is out of range, and adds a warning for each.
pub(super) fn clamped_settings(flags: &Flags, warnings: &mut Vec<String>) -> RawSettings {
    let at_most = |flag, max: u64| (whole_number(flags.value(flag)?)? > max).then(|| max.to_string());
    let interval = flags.value("watch-progress-notify-interval");
    let interval = interval.and_then(|text| duration(text, None).ok());
    let is_too_often =
        interval.is_some_and(|interval| !interval.is_zero() && interval < Duration::from_millis(100));
    let replacements = [
        ("max-txn-ops", at_most("max-txn-ops", TXN_OPS_CEILING)),
        (
            "max-request-bytes",
            at_most("max-request-bytes", REQUEST_BYTES_CEILING as u64),
        ),
        (
            "watch-progress-notify-interval",
            is_too_often.then(|| "100ms".to_owned()),
        ),
        ("auto-compaction-retention", retention(flags).map(str::to_owned)),
    ];
    let mut values = RawSettings::default();
    for (flag, nearest) in replacements {
        if let (Some(entry), Some(nearest)) = (flags.get(flag), nearest) {
            warnings.push(format!(
                "{} is {}, which is out of range; using {nearest}",
                entry.origin, entry.value
            ));
            values.set(flag, nearest, entry.origin.clone());
        }
    }
    values
}

/// Replaces an out-of-range retention. One that is too long becomes "off", so no history is lost too early.
fn retention(flags: &Flags) -> Option<&'static str> {
    let text = flags.value("auto-compaction-retention")?;
    if flags
        .value("auto-compaction-mode")
        .is_some_and(|mode| mode.eq_ignore_ascii_case("revision"))
    {
        let is_too_long = match whole_number(text) {
            Some(revisions) => revisions > u64::from(u32::MAX),
            // etcd takes the nanoseconds of a duration as the number of revisions.
            None => duration(text, None).is_ok(),
        };
        return is_too_long.then_some("off");
    }
    match duration(text, Some(HOUR)).ok()? {
        retention if retention > RETENTION_MAX => Some("off"),
        retention if !retention.is_zero() && retention < RETENTION_MIN => Some("1s"),
        _ => None,
    }
}
