//! Sets up logging to standard error.

use std::fmt;
use std::io::IsTerminal;

use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use crate::exit::Failure;

/// Levels for libraries that the user's filter does not name. openraft warns dozens of times a second while a
/// replica is down, which Quorate reports once.
const QUIETED: [(&str, &str); 6] = [
    ("openraft", "off"),
    ("raft_log", "warn"),
    ("chunked_wal", "warn"),
    ("sled", "warn"),
    ("h2", "warn"),
    ("hyper", "warn"),
];
/// Other crates that log. Any other bare word in a filter is taken for a mistyped level.
const TARGETS: [&str; 6] = ["quorate", "tonic", "tower", "tokio", "rustls", "axum"];
/// Fields that stay strings in JSON even if they consist of digits.
const TEXT_FIELDS: [&str; 4] = ["message", "name", "path", "voters"];

/// Starts logging with a filter from [`filter`].
pub(crate) fn start(filter: &str, json: bool) -> Result<(), Failure> {
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr);
    let started = match json {
        true => lines
            .json()
            .flatten_event(true)
            .map_event_format(Numbers)
            .try_init(),
        false => lines.with_ansi(std::io::stderr().is_terminal()).try_init(),
    };
    started.map_err(|error| Failure::Failed(format!("cannot start logging: {error}")))
}

/// Checks the user's filter and completes it. Targets that it does not mention log at `info`.
pub(crate) fn filter(text: &str) -> Result<String, String> {
    let invalid = || {
        "choose error, warn, info, debug, trace or off, or a list such as info,quorate_replica=debug"
            .to_owned()
    };
    let libraries = QUIETED.map(|(library, _)| library);
    let mut default = LevelFilter::INFO;
    let mut directives = Vec::new();
    for directive in text
        .split(',')
        .map(str::trim)
        .filter(|directive| !directive.is_empty())
    {
        let target = |name: &str| name.trim().replace('-', "_").to_ascii_lowercase();
        let is_known = TARGETS
            .iter()
            .chain(&libraries)
            .any(|known| target(directive).starts_with(known));
        match (directive.split_once('='), level(directive)) {
            (_, Some(level)) => default = level,
            // A filter on spans or fields.
            _ if directive.contains('[') => directives.push(directive.to_owned()),
            (Some((name, value)), _) if !name.is_empty() => {
                directives.push(format!("{}={}", target(name), level(value).ok_or_else(invalid)?));
            }
            (None, _) if is_known && !directive.contains(' ') => directives.push(target(directive)),
            _ => return Err(invalid()),
        }
    }
    for (library, level) in QUIETED {
        if !directives.iter().any(|directive| directive.starts_with(library)) {
            directives.push(format!("{library}={level}"));
        }
    }
    let filter = format!("{default},{}", directives.join(","));
    EnvFilter::try_new(&filter).map_err(|_| invalid())?;
    Ok(filter)
}

fn level(text: &str) -> Option<LevelFilter> {
    match text.trim().to_ascii_lowercase().as_str() {
        "warning" => Some(LevelFilter::WARN),
        // etcd's levels above error.
        "panic" | "fatal" => Some(LevelFilter::ERROR),
        "" => None,
        level => level.parse().ok(),
    }
}

/// Wraps the JSON format, which writes every `%field` as a string, so that terms, indexes and ids are
/// numbers.
struct Numbers<F>(F);

impl<S, N, F> FormatEvent<S, N> for Numbers<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut line = String::new();
        self.0.format_event(context, Writer::new(&mut line), event)?;
        // A field that was recorded as a string is formatted in quotes here, so it stays one.
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let (name, value) = (field.name(), format!("{value:?}"));
            let is_number = value
                .parse::<u64>()
                .is_ok_and(|number| number.to_string() == value);
            if is_number && !TEXT_FIELDS.contains(&name) {
                // Quotes inside JSON strings are escaped, so this matches only the field itself.
                line = line.replacen(
                    &format!(",\"{name}\":\"{value}\""),
                    &format!(",\"{name}\":{value}"),
                    1,
                );
            }
        });
        writer.write_str(&line)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn filters() {
        let quieted = "openraft=off,raft_log=warn,chunked_wal=warn,sled=warn,h2=warn,hyper=warn";
        let cases = [
            ("info", Some("info")),
            ("DEBUG", Some("debug")),
            ("Warning", Some("warn")),
            ("off", Some("off")),
            ("", Some("info")),
            (
                "warn, quorate-replica = DEBUG,",
                Some("warn,quorate_replica=debug"),
            ),
            ("quorate_replica=debug", Some("info,quorate_replica=debug")),
            ("off,quorate_replica", Some("off,quorate_replica")),
            ("verbose", None),
            ("inf", None),
            ("info debug", None),
            ("info,quorate=loud", None),
            ("quorate=", None),
            ("==", None),
        ];
        for (text, want) in cases {
            assert_eq!(
                filter(text).ok(),
                want.map(|want| format!("{want},{quieted}")),
                "{text:?}"
            );
        }
        assert!(!filter("openraft=debug").unwrap().contains("openraft=off"));
    }

    #[test]
    fn json_has_numbers_as_numbers() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = tracing_subscriber::fmt().with_writer(Arc::new(file.reopen().unwrap()));
        let subscriber = lines
            .json()
            .flatten_event(true)
            .map_event_format(Numbers)
            .finish();
        tracing::subscriber::with_default(subscriber, || {
            let quoted = ",\"term\":\"7\"";
            tracing::info!(quoted, term = %7, count = 3, name = %1, cluster = %"007", serial = "12", "5");
        });
        let line: Value = serde_json::from_slice(&std::fs::read(file.path()).unwrap()).unwrap();
        let fields = ["quoted", "term", "count", "name", "cluster", "serial", "message"];
        assert_eq!(
            json!(fields.map(|field| &line[field])),
            json!([",\"term\":\"7\"", 7, 3, "1", "007", "12", "5"])
        );
    }
}
