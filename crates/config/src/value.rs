//! Parses booleans, numbers, sizes, durations and paths. Errors omit the value; the caller adds it.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytesize::ByteSize;
use fundu::{CustomDurationParser, CustomTimeUnit, TimeUnit};
use quorate_etcd::EtcdVersion;
use quorate_replica::Profile;
use quorate_types::text::truncate;

const TIME_UNITS: [CustomTimeUnit<'static>; 7] = [
    CustomTimeUnit::with_default(TimeUnit::MicroSecond, &["us", "µs"]),
    CustomTimeUnit::with_default(
        TimeUnit::MilliSecond,
        &["ms", "msec", "millisecond", "milliseconds"],
    ),
    CustomTimeUnit::with_default(TimeUnit::Second, &["s", "sec", "secs", "second", "seconds"]),
    CustomTimeUnit::with_default(TimeUnit::Minute, &["m", "min", "mins", "minute", "minutes"]),
    CustomTimeUnit::with_default(TimeUnit::Hour, &["h", "hr", "hrs", "hour", "hours"]),
    CustomTimeUnit::with_default(TimeUnit::Day, &["d", "day", "days"]),
    CustomTimeUnit::with_default(TimeUnit::Week, &["w", "week", "weeks"]),
];
/// Integers below this are exact in an `f64`.
const EXACT_MAX: f64 = (1_u64 << 53) as f64;

/// Shortens user input for an error message.
pub(crate) fn excerpt(text: &str) -> String {
    truncate(text, 60)
}

/// Parses a boolean in any of its usual spellings.
pub fn boolean(text: &str) -> Result<bool, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "on" | "1" => Ok(true),
        "false" | "f" | "no" | "n" | "off" | "0" => Ok(false),
        _ => Err("expected true or false".to_owned()),
    }
}

/// Whether `text` turns a feature off.
pub(crate) fn is_off(text: &str) -> bool {
    boolean(text) == Ok(false)
        || ["none", "disabled"]
            .iter()
            .any(|word| text.eq_ignore_ascii_case(word))
}

/// Parses one of two lower-case keywords, written in any letter case.
pub(crate) fn keyword(text: &str, choices: [&'static str; 2]) -> Result<&'static str, String> {
    let found = choices
        .into_iter()
        .find(|choice| text.eq_ignore_ascii_case(choice));
    found.ok_or_else(|| format!("choose {}", choices.join(" or ")))
}

/// Parses the name of an election timeout profile.
pub fn profile(text: &str) -> Result<Profile, String> {
    let profile = text.trim().to_ascii_lowercase().parse();
    profile.map_err(|_| "choose lan, zone or region".to_owned())
}

/// Parses the etcd version to report.
pub fn etcd_version(text: &str) -> Result<EtcdVersion, String> {
    match text.trim() {
        "3.5" => Ok(EtcdVersion::V3_5),
        "3.6" => Ok(EtcdVersion::V3_6),
        _ => Err("choose 3.5 or 3.6".to_owned()),
    }
}

/// Parses a whole number. `20,000` and `20.000` are rejected, because their meaning depends on the country.
pub fn whole_number(text: &str) -> Option<u64> {
    let text = text.trim().replace('_', "");
    if let Ok(number) = text.strip_suffix(".0").unwrap_or(&text).parse() {
        return Some(number);
    }
    // Helm writes large numbers as 8.589934592e+09.
    let number: f64 = text.parse().ok().filter(|_| text.contains(['e', 'E']))?;
    ((0.0..EXACT_MAX).contains(&number) && number.fract() == 0.0).then_some(number as u64)
}

/// Parses a whole number in `range`.
pub fn number(text: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
    let (min, max) = (range.start(), range.end());
    let number = whole_number(text).filter(|number| range.contains(number));
    number.ok_or_else(|| format!("expected a whole number from {min} to {max}"))
}

/// Parses a number of bytes, with an optional unit. It fits an `i64`, as etcd's API requires.
pub fn bytes(text: &str) -> Result<u64, String> {
    let text = text.trim();
    // Without a unit, `ByteSize` would read `20.000` as 20.
    let bytes = if text.ends_with(char::is_alphabetic) {
        text.parse().ok().map(|size: ByteSize| size.as_u64())
    } else {
        whole_number(text)
    };
    match bytes {
        Some(bytes) if i64::try_from(bytes).is_ok() => Ok(bytes),
        Some(_) => Err("the size is too large".to_owned()),
        None => Err("expected a size such as 8GiB, 500MB or 1048576".to_owned()),
    }
}

/// Parses a duration such as `1.5s` or `1h30m`. A bare number is in `unit`, or an error if `unit` is `None`.
pub fn duration(text: &str, unit: Option<Duration>) -> Result<Duration, String> {
    if let (Some(count), Some(unit)) = (whole_number(text), unit) {
        let nanos = unit.as_nanos() * u128::from(count);
        return Ok(Duration::from_nanos_u128(nanos.min(Duration::MAX.as_nanos())));
    }
    let text = text.trim();
    if text
        .strip_suffix('M')
        .is_some_and(|count| count.trim().parse::<f64>().is_ok())
    {
        return Err("M could mean minutes or months; write m for minutes or d for days".to_owned());
    }
    // The parser would take a number without a unit, as in "1h5", for seconds.
    let is_number = |part: &str| part.is_empty() || part.parse::<f64>().is_ok() && !part.starts_with('-');
    let has_units =
        text.ends_with(char::is_alphabetic) && text.split(char::is_alphabetic).map(str::trim).all(is_number);
    let parser = CustomDurationParser::builder()
        .time_units(&TIME_UNITS)
        .allow_time_unit_delimiter()
        .disable_exponent()
        .disable_infinity()
        .parse_multiple(None)
        .build();
    let parsed = has_units.then(|| parser.parse(&text.to_lowercase()).ok()?.try_into().ok());
    parsed
        .flatten()
        .ok_or_else(|| "expected a duration such as 800ms, 1.5s, 1h30m or 1d".to_owned())
}

/// Parses a duration into milliseconds, which is also the unit of a bare number.
pub fn millis(text: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
    let duration = duration(text, Some(Duration::from_millis(1)))?;
    let is_whole = duration.subsec_nanos() % 1_000_000 == 0;
    let (min, max) = (range.start(), range.end());
    match u64::try_from(duration.as_millis()) {
        Ok(millis) if is_whole && range.contains(&millis) => Ok(millis),
        _ => Err(format!(
            "expected a whole number of milliseconds from {min} to {max}"
        )),
    }
}

/// Parses a duration into seconds, which is also the unit of a bare number.
pub fn seconds(text: &str) -> Result<u64, String> {
    match duration(text, Some(Duration::from_secs(1)))? {
        duration if duration.subsec_nanos() == 0 => Ok(duration.as_secs()),
        _ => Err("expected a whole number of seconds".to_owned()),
    }
}

/// Expands a leading `~`, which the shell does not do in files, in variables, or after `--flag=`.
pub fn path(path: PathBuf) -> Result<PathBuf, String> {
    expand(path, std::env::home_dir().as_deref())
}

fn expand(path: PathBuf, home: Option<&Path>) -> Result<PathBuf, String> {
    let bytes = path.as_os_str().as_encoded_bytes();
    if bytes.is_empty() {
        return Err("the path is empty".to_owned());
    }
    // Version 0.1.0 created a directory named "~", and its data must still be found.
    if bytes[0] != b'~' || path.exists() {
        return Ok(path);
    }
    match (path.strip_prefix("~"), home) {
        (Ok(rest), Some(home)) => Ok(home.join(rest)),
        (Ok(_), None) => Err("the home directory is unknown; write the full path".to_owned()),
        (Err(_), _) if bytes.contains(&b'/') => Err("~user is not expanded; write the full path".to_owned()),
        (Err(_), _) => Ok(path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn booleans_have_several_spellings() {
        for (words, want) in [
            ("true TRUE True 1 yes on t Y", true),
            ("false FALSE 0 no Off f", false),
        ] {
            for word in words.split(' ') {
                assert_eq!(boolean(word), Ok(want), "{word}");
            }
        }
        for word in ["", "2", "maybe"] {
            assert!(boolean(word).is_err(), "{word}");
        }
    }

    #[test]
    fn numbers_and_sizes_are_parsed() {
        let cases = [
            ("20000", Some(20_000), Some(20_000)),
            (" 20_000\r", Some(20_000), Some(20_000)),
            ("20000.0", Some(20_000), Some(20_000)),
            ("8.589934592e+09", Some(8 << 30), Some(8 << 30)),
            ("8GiB", None, Some(8 << 30)),
            ("8 gib", None, Some(8 << 30)),
            ("8Gi", None, Some(8 << 30)),
            ("1.5GiB", None, Some(3 << 29)),
            ("500MB", None, Some(500_000_000)),
            ("2G", None, Some(2_000_000_000)),
            ("18446744073709551615", Some(u64::MAX), None),
            ("99999EiB", None, None),
            ("20,000", None, None),
            ("20.000", None, None),
            ("1,5GB", None, None),
            ("1.5", None, None),
            ("1e-3", None, None),
            ("-1", None, None),
            ("GB", None, None),
            ("", None, None),
        ];
        for (text, number, size) in cases {
            assert_eq!((whole_number(text), bytes(text).ok()), (number, size), "{text:?}");
        }
    }

    #[test]
    fn durations_are_parsed() {
        let cases = [
            ("800ms", Some(800)),
            ("1500", Some(1_500)),
            ("1.5s", Some(1_500)),
            ("1.5 S", Some(1_500)),
            ("1d", Some(86_400_000)),
            ("1h30m5s", Some(5_405_000)),
            ("1H30M", Some(5_400_000)),
            ("1 hour 30 min", Some(5_400_000)),
            ("0s", Some(0)),
            ("1M", None),
            ("1h5", None),
            ("1 5s", None),
            ("1,5s", None),
            ("1.5", None),
            ("1.5ms", None),
            ("-1s", None),
            ("1h-5m", None),
            ("5x", None),
            ("s", None),
            ("inf", None),
            ("", None),
            ("99999999999999999999s", None),
        ];
        for (text, want) in cases {
            assert_eq!(millis(text, 0..=u64::MAX).ok(), want, "{text:?}");
        }
        assert!(duration("1000", None).is_err(), "the unit is unknown");
        assert!(millis("2s", 0..=1_999).is_err());
        assert_eq!((seconds("10"), seconds("1.5m")), (Ok(10), Ok(90)));
        assert!(seconds("1.5s").is_err());
    }

    #[test]
    fn a_leading_tilde_is_expanded() {
        let cases = [
            ("~/data", Some("/home/me/data")),
            ("~", Some("/home/me")),
            ("./~/data", Some("./~/data")),
            ("/a/~", Some("/a/~")),
            ("~old.snap", Some("~old.snap")),
            ("~you/data", None),
            ("", None),
        ];
        for (text, want) in cases {
            let got = expand(text.into(), Some(Path::new("/home/me")));
            assert_eq!(got.ok(), want.map(PathBuf::from), "{text:?}");
        }
        assert!(expand("~/data".into(), None).is_err());
    }
}
