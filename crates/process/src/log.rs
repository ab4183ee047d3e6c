//! Sets up logging to standard error.

use std::fmt;
use std::io::IsTerminal;

use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter};
use tracing_subscriber::registry::LookupSpan;

use crate::exit::Failure;
use crate::log_queue::NonBlockingLog;

/// Fields that stay strings in JSON even if they consist of digits.
const TEXT_FIELDS: [&str; 4] = ["message", "name", "path", "voters"];
/// The keys that the JSON format writes itself.
const RESERVED_KEYS: [&str; 5] = ["timestamp", "level", "target", "span", "spans"];

/// Starts logging through a queue, so that a blocked standard error cannot stop a replica's heartbeats.
pub fn start_non_blocking(filter: &str, json: bool) -> Result<NonBlockingLog, Failure> {
    let log = NonBlockingLog::start(json)?;
    let writer = log.clone();
    start(filter, json, move || writer.clone())?;
    Ok(log)
}

/// Starts logging with a filter from [`quorate_config::log_filter::parse`].
fn start(
    filter: &str,
    json: bool,
    writer: impl for<'a> MakeWriter<'a> + Send + Sync + 'static,
) -> Result<(), Failure> {
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(writer);
    let started = if json {
        let lines = lines.json().flatten_event(true);
        lines.map_event_format(JsonFields).try_init()
    } else {
        lines.with_ansi(std::io::stderr().is_terminal()).try_init()
    };
    started.map_err(|error| Failure::Failed(format!("cannot start logging: {error}")))
}

/// Wraps tracing's JSON format, which writes every `%field` as a string, and removes the quotes from integers
/// such as terms, indexes and ids. A field that is named like a reserved key gets the prefix `field_`.
struct JsonFields<F>(F);

impl<S, N, F> FormatEvent<S, N> for JsonFields<F>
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
        // `Debug` quotes a field that was recorded as a string, so it does not parse as a number below.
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
            // The event's fields follow the format's `timestamp` and `level`, and precede its other keys.
            if RESERVED_KEYS.contains(&name)
                && let Some((head, rest)) = line.split_once(",\"level\":")
            {
                let rest = rest.replacen(&format!(",\"{name}\":"), &format!(",\"field_{name}\":"), 1);
                line = format!("{head},\"level\":{rest}");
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

    fn json_line(log: impl FnOnce()) -> Value {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = tracing_subscriber::fmt().with_writer(Arc::new(file.reopen().unwrap()));
        let lines = lines.json().flatten_event(true);
        let subscriber = lines.map_event_format(JsonFields).finish();
        tracing::subscriber::with_default(subscriber, log);
        serde_json::from_slice(&std::fs::read(file.path()).unwrap()).unwrap()
    }

    #[test]
    fn fields_do_not_repeat_reserved_keys() {
        let line = json_line(|| tracing::info!(level = 1, target = %2, timestamp = 3, "text"));
        let keys = [
            "level",
            "target",
            "field_level",
            "field_target",
            "field_timestamp",
        ];
        assert_eq!(
            json!(keys.map(|key| &line[key])),
            json!(["INFO", module_path!(), 1, 2, 3])
        );
        assert!(line["timestamp"].is_string());
    }

    #[test]
    fn numeric_fields_are_json_numbers() {
        let line = json_line(|| {
            let quoted = ",\"term\":\"7\"";
            tracing::info!(quoted, term = %7, count = 3, name = %1, cluster = %"007", serial = "12", "5");
        });
        let fields = ["quoted", "term", "count", "name", "cluster", "serial", "message"];
        assert_eq!(
            json!(fields.map(|field| &line[field])),
            json!([",\"term\":\"7\"", 7, 3, "1", "007", "12", "5"])
        );
    }
}
