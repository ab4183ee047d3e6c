//! Clamps flag values that etcd accepts but `quorate serve` does not to the nearest supported value.

use std::time::Duration;

use quorate_etcd::limits::REQUEST_BYTES_CEILING;

use super::flags::Flags;
use super::table::Handling;
use crate::compaction::{HOUR, RETENTION_MAX, RETENTION_MIN};
use crate::raw::RawSettings;
use crate::settings::{SNAPSHOT_ENTRIES_MAX, TXN_OPS_CEILING};
use crate::value::{duration, whole_number};

/// Returns the nearest valid value for each flag that is out of range, and adds a warning for each.
pub(super) fn clamped_settings(flags: &Flags, warnings: &mut Vec<String>) -> RawSettings {
    let mut values = RawSettings::default();
    for entry in flags.entries() {
        let at_least = |min: Duration| {
            let time = duration(&entry.value, None).ok()?;
            (!time.is_zero() && time < min).then(|| format!("{min:?}"))
        };
        let within = |min: u64, max: u64| {
            let count = whole_number(&entry.value)?;
            (count != 0 && !(min..=max).contains(&count)).then(|| count.clamp(min, max).to_string())
        };
        let nearest = match entry.flag.name {
            "max-txn-ops" => within(1, TXN_OPS_CEILING),
            "max-request-bytes" => within(1, REQUEST_BYTES_CEILING as u64),
            "snapshot-count" => within(10, SNAPSHOT_ENTRIES_MAX),
            "watch-progress-notify-interval" => at_least(Duration::from_millis(100)),
            "grpc-keepalive-interval" | "grpc-keepalive-timeout" => at_least(Duration::from_secs(1)),
            "auto-compaction-retention" => retention(flags).map(str::to_owned),
            _ => None,
        };
        if let (Handling::Setting(setting, _), Some(nearest)) = (entry.flag.handling, nearest) {
            warnings.push(format!(
                "{} is {}, which is out of range; using {nearest}",
                entry.origin, entry.value
            ));
            values.set(setting, nearest, entry.origin.clone());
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
