//! The program's part of `/metrics`.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_machine::StateImage;
use quorate_server::metric_family::{self, Family, Value};
use tokio::time::sleep;

use super::problem::{Kind, Problem, panic_message};
use super::reserved_keys;
use super::state::Health;
use crate::queue::methods::MethodStats;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) type UserMetrics = Arc<dyn Fn() -> String + Send + Sync>;

/// Runs on the program's runtime, because a scrape is served on Raft's thread.
pub(crate) async fn sample(health: Arc<Health>, sources: Vec<UserMetrics>) {
    loop {
        let mut page = String::new();
        for source in &sources {
            match collect(source) {
                Ok(text) => page += &text,
                Err(why) => health.record(Problem::new(Kind::CallFailure, "metrics", "", &why)),
            }
        }
        health.update_quietly(|state| state.user_metrics = page);
        sleep(SAMPLE_INTERVAL).await;
    }
}

fn collect(source: &UserMetrics) -> Result<String, String> {
    let text = catch_unwind(AssertUnwindSafe(&**source))
        .map_err(|panic| format!("it panicked: {}", panic_message(&*panic)))?;
    let lines = || {
        text.lines()
            .map(str::trim)
            .filter(|line| !matches!(*line, "" | "# EOF"))
    };
    // One such line would make Prometheus reject the replica's own metrics too.
    if let Some(line) = lines().find(|line| !line.starts_with('#') && !has_value(line)) {
        return Err(format!("the line {line:?} has no numeric value"));
    }
    Ok(lines().flat_map(|line| [line, "\n"]).collect())
}

fn has_value(sample: &str) -> bool {
    let rest = sample
        .rsplit_once('}')
        .or_else(|| sample.split_once(char::is_whitespace));
    rest.and_then(|(_, rest)| rest.split_whitespace().next())
        .is_some_and(|value| value.parse::<f64>().is_ok())
}

pub(crate) fn text(health: &Health, image: &StateImage) -> String {
    let state = health.state.borrow();
    if !state.has_program {
        return state.user_metrics.clone();
    }
    let problems = state.public_problems(image).into_iter().map(|problem| {
        let kind = problem.kind.label().to_owned();
        (
            vec![("key", problem.key), ("kind", kind), ("source", problem.source)],
            Value::Gauge(1.0),
        )
    });
    let failures = state.failures.iter().map(|((kind, source), failures)| {
        let labels = vec![("kind", kind.label().to_owned()), ("source", source.clone())];
        (labels, Value::Counter(failures.count as f64))
    });
    let revision = image.kv_revision().0;
    let mut families = vec![
        Family {
            name: "quorate_program_problem_info",
            help: "1 for each of the program's warnings in the status",
            samples: problems.collect(),
        },
        Family {
            name: "quorate_program_failures",
            help: "Failures of the program's views, tasks, calls and updates",
            samples: failures.collect(),
        },
        gauges(
            "quorate_program_view_lag_revisions",
            "Revisions that a view has yet to apply",
            "view",
            state
                .views
                .iter()
                .map(|view| (view.name, revision.saturating_sub(*view.reached.borrow()))),
        ),
        gauges(
            "quorate_program_undecodable_rows",
            "Rows of a table that this replica cannot decode",
            "table",
            state
                .undecodable()
                .map(|(table, rows)| (table.as_str(), rows.len() as u64)),
        ),
        gauges(
            "quorate_program_task_running",
            "1 while a leader task runs on this replica, otherwise 0",
            "task",
            state
                .tasks
                .values()
                .map(|task| (task.name, task.is_running.into())),
        ),
        Family::gauge(
            "quorate_program_data_version",
            "The cluster's data version; -1 if it is not a number",
            reserved_keys::data_version(image).map_or(-1.0, f64::from),
        ),
        Family::gauge(
            "quorate_program_supported_data_version",
            "The highest data version that this build supports",
            state.supported_version.into(),
        ),
        Family::gauge(
            "quorate_program_request_bytes",
            "Bytes of the requests that the program's handlers are working on",
            health.request_bytes.load(Ordering::Relaxed) as f64,
        ),
    ];
    if let Some(keys) = state.command_keys {
        families.extend([
            Family::gauge(
                "quorate_program_command_key_bytes",
                "Bytes of the quota that the stored results of commands take",
                keys.bytes as f64,
            ),
            Family::gauge(
                "quorate_program_command_key_limit_bytes",
                "Bytes of stored results from which calls with new keys are rejected",
                keys.limit_bytes as f64,
            ),
        ]);
    }
    families.extend(transaction_families(health));
    metric_family::text(families) + &state.user_metrics
}

fn transaction_families(health: &Health) -> [Family; 5] {
    let methods = health.methods.all();
    let family = |name, help, value: fn(&MethodStats) -> Value| Family {
        name,
        help,
        samples: methods
            .iter()
            .map(|(method, stats)| (vec![("method", method.clone())], value(stats)))
            .collect(),
    };
    [
        family(
            "quorate_program_transactions_queued",
            "Transactions that wait to run their closures, or run them",
            |stats| Value::Gauge(stats.queued as f64),
        ),
        family(
            "quorate_program_transaction_wait_seconds",
            "Time that a closure waited for those before it",
            |stats| Value::Histogram(Box::new(stats.waits)),
        ),
        family(
            "quorate_program_transaction_run_seconds",
            "Time of one run of a closure",
            |stats| Value::Histogram(Box::new(stats.runs)),
        ),
        family(
            "quorate_program_transaction_reruns",
            "Runs of a closure after its first",
            |stats| Value::Counter(stats.reruns as f64),
        ),
        family(
            "quorate_program_transaction_rejections",
            "Transactions that were rejected because they would miss their deadlines",
            |stats| Value::Counter(stats.rejections as f64),
        ),
    ]
}

/// Views or tasks can have the same name, and a series must appear once, so the highest value counts.
fn gauges<'a>(
    name: &'static str,
    help: &'static str,
    label: &'static str,
    values: impl Iterator<Item = (&'a str, u64)>,
) -> Family {
    let mut highest = BTreeMap::new();
    for (source, value) in values {
        let known = highest.entry(source).or_insert(0);
        *known = value.max(*known);
    }
    let sample =
        |(source, value): (&str, u64)| (vec![(label, source.to_owned())], Value::Gauge(value as f64));
    Family {
        name,
        help,
        samples: highest.into_iter().map(sample).collect(),
    }
}
