//! The timers that the Rust, Go and Python clients share. docs/internals/client-protocol.md explains each.

use std::time::Duration;

pub(crate) const PROBE_AFTER: Duration = Duration::from_millis(250);
pub(crate) const PATIENCE: Duration = Duration::from_millis(500);
pub(crate) const PATIENCE_MAX: Duration = Duration::from_secs(3);
pub(crate) const TIMEOUT: Duration = Duration::from_secs(12);
pub(crate) const TIMER_SLACK: Duration = Duration::from_millis(100);

pub(crate) const REDIAL_MIN: Duration = Duration::from_millis(20);
pub(crate) const REDIAL: Duration = Duration::from_secs(1);
pub(crate) const REDIAL_MAX: Duration = Duration::from_secs(5);
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(30);

pub(crate) const LOGIN_PAUSE: Duration = Duration::from_secs(1);
pub(crate) const LOGIN_PAUSE_MAX: Duration = Duration::from_secs(30);

pub(crate) fn keepalive(ttl: Duration) -> Duration {
    ttl / 6
}

/// When the response to a session's `open` or keepalive is late.
pub(crate) fn renewal_late(ttl: Duration) -> Duration {
    PROBE_AFTER.max(keepalive(ttl) / 2)
}

pub(crate) fn stream_silence(ttl: Duration) -> Duration {
    ttl / 3
}

/// Between half of `delay` and all of it, for a `fraction` in `[0, 1)`.
pub(crate) fn jittered(delay: Duration, fraction: f64) -> Duration {
    delay.mul_f64(0.5 + fraction / 2.0)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const TTL: Duration = Duration::from_secs(77);

    fn parse_row(row: &str) -> Option<(&str, Duration)> {
        let (name, cells) = row.strip_prefix("| `")?.split_once("` | ")?;
        let value = match Vec::from_iter(cells.split(' '))[..] {
            [number, "ms", "|", ..] => Duration::from_millis(number.parse().unwrap()),
            [number, "s", "|", ..] => Duration::from_secs(number.parse().unwrap()),
            ["TTL", "/", number, "|", ..] => TTL / number.parse::<u32>().unwrap(),
            _ => panic!("{name} has no valid value"),
        };
        Some((name, value))
    }

    #[test]
    fn the_timers_are_those_of_the_protocol() {
        let page = include_str!("../client-protocol.txt");
        let section = page.split("\n## ").find(|text| text.starts_with("Timers\n"));
        let documented = BTreeMap::from_iter(section.unwrap().lines().filter_map(parse_row));
        let ours = BTreeMap::from([
            ("probe_after", PROBE_AFTER),
            ("patience", PATIENCE),
            ("patience_max", PATIENCE_MAX),
            ("timeout", TIMEOUT),
            ("timer_slack", TIMER_SLACK),
            ("redial_min", REDIAL_MIN),
            ("redial", REDIAL),
            ("redial_max", REDIAL_MAX),
            ("idle_max", IDLE_MAX),
            ("seed_wait", quorate_types::SEED_WAIT),
            ("login_pause", LOGIN_PAUSE),
            ("login_pause_max", LOGIN_PAUSE_MAX),
            ("keepalive", keepalive(TTL)),
            ("stream_silence", stream_silence(TTL)),
        ]);
        assert_eq!(ours, documented);
    }
}
