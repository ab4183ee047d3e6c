//! The timers that the Rust, Go and Python clients share. docs/internals/client-protocol.md explains each.

use std::time::Duration;

pub(crate) const PROBE_AFTER: Duration = Duration::from_millis(250);
pub(crate) const PROBE_PAUSE_MAX: Duration = Duration::from_secs(5);
pub(crate) const SILENCE: Duration = Duration::from_millis(500);
pub(crate) const ONE_WAY_LIMIT: Duration = Duration::from_secs(3);
pub(crate) const WITNESS_INTERVAL: Duration = Duration::from_secs(1);
pub(crate) const BACKOFF_MIN: Duration = Duration::from_millis(500);
pub(crate) const BACKOFF_MAX: Duration = Duration::from_secs(5);
pub(crate) const BACKOFF_RESET: Duration = Duration::from_secs(30);
pub(crate) const TRIAL_PAUSE: Duration = Duration::from_millis(250);
pub(crate) const STALL: Duration = Duration::from_millis(500);
pub(crate) const STALL_REPEATED: Duration = Duration::from_secs(10);
pub(crate) const RETURN_INTERVAL: Duration = Duration::from_secs(5);
pub(crate) const DRAIN: Duration = Duration::from_secs(10);

pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(5);
pub(crate) const REPORT_TIMEOUT: Duration = Duration::from_secs(12);
pub(crate) const REDIAL_MIN: Duration = Duration::from_millis(20);
pub(crate) const REDIAL: Duration = Duration::from_secs(1);
pub(crate) const REDIAL_MAX: Duration = Duration::from_secs(5);
pub(crate) const REDIAL_HIDDEN_FACTOR: u32 = 12;
pub(crate) const TIMER_SLACK: Duration = Duration::from_millis(100);

pub(crate) const OPEN_TIMEOUT: Duration = Duration::from_secs(12);
pub(crate) const REOPEN_MAX: Duration = Duration::from_millis(500);

pub(crate) const TOKEN_FIRST: Duration = Duration::from_secs(1);
pub(crate) const TOKEN_RETRY: Duration = Duration::from_secs(10);
pub(crate) const PASSWORD_POLL: Duration = Duration::from_secs(2);
pub(crate) const LOGIN_PAUSE_MIN: Duration = Duration::from_secs(1);
pub(crate) const LOGIN_PAUSE_MAX: Duration = Duration::from_secs(30);

pub(crate) fn keepalive(ttl: Duration) -> Duration {
    ttl / 6
}

pub(crate) fn stream_silence(ttl: Duration) -> Duration {
    ttl / 3
}

pub(crate) fn resume_max(ttl: Duration) -> Duration {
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
            ("probe_pause_max", PROBE_PAUSE_MAX),
            ("silence", SILENCE),
            ("one_way_limit", ONE_WAY_LIMIT),
            ("witness_interval", WITNESS_INTERVAL),
            ("backoff_min", BACKOFF_MIN),
            ("backoff_max", BACKOFF_MAX),
            ("backoff_reset", BACKOFF_RESET),
            ("trial_pause", TRIAL_PAUSE),
            ("stall", STALL),
            ("stall_repeated", STALL_REPEATED),
            ("return_interval", RETURN_INTERVAL),
            ("drain", DRAIN),
            ("report_interval", REPORT_INTERVAL),
            ("report_timeout", REPORT_TIMEOUT),
            ("redial_min", REDIAL_MIN),
            ("redial", REDIAL),
            ("redial_max", REDIAL_MAX),
            ("redial_hidden", REDIAL_HIDDEN_FACTOR * REDIAL_MAX),
            ("timer_slack", TIMER_SLACK),
            ("seed_wait", quorate_types::SEED_WAIT),
            ("open_timeout", OPEN_TIMEOUT),
            ("reopen_max", REOPEN_MAX),
            ("token_first", TOKEN_FIRST),
            ("token_retry", TOKEN_RETRY),
            ("password_poll", PASSWORD_POLL),
            ("login_pause_min", LOGIN_PAUSE_MIN),
            ("login_pause_max", LOGIN_PAUSE_MAX),
            ("keepalive", keepalive(TTL)),
            ("stream_silence", stream_silence(TTL)),
            ("resume_max", resume_max(TTL)),
        ]);
        assert_eq!(ours, documented);
    }
}
