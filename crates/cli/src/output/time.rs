//! Formats dates, always in UTC, and durations, in the unit that suits their size.

use prost_types::Timestamp;

/// Later times are shown as numbers.
const YEAR_9999_END_MS: u64 = 253_402_300_799_999;

/// A Unix time, as `2026-11-21 07:03:42Z`.
pub(crate) fn format_utc(unix_ms: u64) -> String {
    if unix_ms > YEAR_9999_END_MS {
        return format!("{unix_ms} ms");
    }
    let seconds = (unix_ms / 1000).cast_signed();
    Timestamp { seconds, nanos: 0 }.to_string().replace('T', " ")
}

pub(crate) fn format_us(us: u64) -> String {
    match us {
        0..1_000 => format!("{us} us"),
        1_000..10_000 => format!("{}.{} ms", us / 1_000, us % 1_000 / 100),
        10_000..1_000_000 => format!("{} ms", us / 1_000),
        _ => format_ms(us / 1_000),
    }
}

pub(crate) fn format_ms(ms: u64) -> String {
    let seconds = ms / 1_000;
    match seconds {
        0 => format!("{ms} ms"),
        1..10 => format!("{seconds}.{} s", ms % 1_000 / 100),
        10..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_in_utc() {
        let cases = [
            (0, "1970-01-01 00:00:00Z"),
            (951_782_399_999, "2000-02-28 23:59:59Z"),
            (951_782_400_000, "2000-02-29 00:00:00Z"),
            (951_868_800_000, "2000-03-01 00:00:00Z"),
            (1_795_244_622_123, "2026-11-21 07:03:42Z"),
            (4_107_542_400_000, "2100-03-01 00:00:00Z"),
            (YEAR_9999_END_MS, "9999-12-31 23:59:59Z"),
            (YEAR_9999_END_MS + 1, "253402300800000 ms"),
            (u64::MAX, "18446744073709551615 ms"),
        ];
        for (unix_ms, want) in cases {
            assert_eq!(format_utc(unix_ms), want);
        }
    }

    #[test]
    fn durations_get_a_fitting_unit() {
        let cases = [
            (0, "0 us"),
            (999, "999 us"),
            (9_149, "9.1 ms"),
            (10_000, "10 ms"),
            (999_999, "999 ms"),
            (1_250_000, "1.2 s"),
            (59_000_000, "59 s"),
            (121_000_000, "2 min"),
            (7_200_000_000, "2 h"),
            (172_800_000_000, "2 d"),
            (u64::MAX, "213503982 d"),
        ];
        for (us, want) in cases {
            assert_eq!(format_us(us), want);
        }
        assert_eq!(format_ms(20), "20 ms");
    }
}
