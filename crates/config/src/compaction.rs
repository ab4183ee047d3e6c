//! Parses the retention of automatic compaction, with the meaning that it has in etcd.

use std::time::Duration;

use quorate_replica::AutoCompaction;

use crate::value::{duration, is_off, number};

/// The unit of a retention that is a bare number.
pub(crate) const HOUR: Duration = Duration::from_secs(3_600);
pub(crate) const RETENTION_MIN: Duration = Duration::from_secs(1);
pub(crate) const RETENTION_MAX: Duration = Duration::from_secs(366 * 24 * 3_600);

/// Returns `None` if automatic compaction is off.
pub(crate) fn parse(retention: &str, by_revision: bool) -> Result<Option<AutoCompaction>, String> {
    if is_off(retention) {
        return Ok(None);
    }
    if by_revision {
        let keep = number(retention, 0..=u32::MAX.into());
        let keep = keep.map_err(|why| format!("{why}, because the mode is revision"))?;
        return Ok((keep > 0).then_some(AutoCompaction::Revisions { keep }));
    }
    match duration(retention, Some(HOUR))? {
        Duration::ZERO => Ok(None),
        retention if (RETENTION_MIN..=RETENTION_MAX).contains(&retention) => {
            Ok(Some(AutoCompaction::Periodic { retention }))
        }
        _ => Err("expected 1s to 366d, or 0 for no compaction".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retentions_mean_what_they_mean_in_etcd() {
        let periodic = |seconds| {
            let retention = Duration::from_secs(seconds);
            Ok(Some(AutoCompaction::Periodic { retention }))
        };
        let cases = [
            ("0", false, Ok(None)),
            ("0", true, Ok(None)),
            ("0h", false, Ok(None)),
            ("1", false, periodic(3_600)),
            ("10m", false, periodic(600)),
            ("1.5h", false, periodic(5_400)),
            ("1d", false, periodic(86_400)),
            ("1000", true, Ok(Some(AutoCompaction::Revisions { keep: 1_000 }))),
            ("1h", true, Err("because the mode is revision")),
            ("-1", true, Err("expected a whole number")),
            ("-1", false, Err("expected a duration")),
            ("", false, Err("expected a duration")),
            ("999ms", false, Err("expected 1s to 366d")),
            ("9000", false, Err("expected 1s to 366d")),
            ("18446744073709551615", false, Err("expected 1s to 366d")),
        ];
        for (retention, by_revision, want) in cases {
            match (parse(retention, by_revision), want) {
                (Err(why), Err(want)) => assert!(why.contains(want), "{retention:?}: {why}"),
                (got, want) => assert_eq!(got, want.map_err(str::to_owned), "{retention:?}"),
            }
        }
    }
}
