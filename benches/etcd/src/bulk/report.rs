//! Formats the results of the bulk benchmark (large lists, deletes and compactions) as a table and as JSON.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_bench::parts::text_table;
use serde_json::{Value, json};

use crate::figures::median;
use crate::plan::SystemKind;

const STEPS: [&str; 3] = ["lists", "delete", "compaction"];

/// The duration of one bulk operation, and the longest wait of a concurrent writer of small keys.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    pub(super) took: Duration,
    pub(super) longest_wait: Duration,
}

/// The results of running each bulk operation once on a new cluster.
#[derive(Debug)]
pub(crate) struct Round {
    pub(super) kind: SystemKind,
    pub(super) keys: usize,
    /// In the order of [`STEPS`].
    pub(super) steps: [Step; 3],
    pub(super) elections: u64,
    /// The highest peak memory of any member.
    pub(super) peak_bytes: u64,
}

const COLUMNS: [&str; 8] = [
    "keys",
    "step",
    "system",
    "longest wait",
    "ratio",
    "took",
    "elections",
    "peak MB",
];

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

pub(crate) fn table(rounds: &[Round]) -> String {
    let mut rows = Vec::new();
    for keys in rounds.iter().map(|round| round.keys).collect::<BTreeSet<_>>() {
        let rounds_of = |kind| {
            rounds
                .iter()
                .filter(move |round| (round.keys, round.kind) == (keys, kind))
        };
        let median_of =
            |kind, figure: &dyn Fn(&Round) -> f64| median(&rounds_of(kind).map(figure).collect::<Vec<_>>());
        for (step, name) in STEPS.into_iter().enumerate() {
            let wait = |kind| median_of(kind, &|round| millis(round.steps[step].longest_wait));
            for kind in [SystemKind::Etcd, SystemKind::Quorate] {
                let Some(wait_ms) = wait(kind) else {
                    continue;
                };
                let etcd = wait(SystemKind::Etcd).filter(|_| kind == SystemKind::Quorate);
                let rounded = |figure: Option<f64>| format!("{:.0}", figure.unwrap_or_default());
                rows.push(vec![
                    keys.to_string(),
                    name.to_owned(),
                    kind.name().to_owned(),
                    rounded(Some(wait_ms)),
                    etcd.map_or_else(|| "-".to_owned(), |etcd| format!("{:.2}x", wait_ms / etcd)),
                    rounded(median_of(kind, &|round| millis(round.steps[step].took))),
                    rounds_of(kind)
                        .map(|round| round.elections)
                        .sum::<u64>()
                        .to_string(),
                    rounded(median_of(kind, &|round| round.peak_bytes as f64 / 1e6)),
                ]);
            }
        }
    }
    let title = "bulk operations while a client writes small keys: medians in ms; elections and peak memory are of whole rounds";
    format!("{title}\n{}", text_table(&COLUMNS.map(str::to_owned), &rows))
}

/// One JSON object for each step of each round.
pub(crate) fn json_rows(rounds: &[Round], environment: &Value) -> Vec<Value> {
    let mut rows = Vec::new();
    for round in rounds {
        rows.extend(STEPS.iter().zip(round.steps).map(|(name, step)| {
            json!({
                "op": format!("bulk-{name}"),
                "keys": round.keys,
                "system": round.kind.name(),
                "longest_wait_ms": millis(step.longest_wait),
                "took_ms": millis(step.took),
                "elections": round.elections,
                "peak_bytes": round.peak_bytes,
                "setting": environment,
            })
        }));
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratio_compares_the_median_waits_of_quorate_and_etcd() {
        let round = |(kind, wait_ms)| Round {
            kind,
            keys: 10,
            steps: [Step {
                took: Duration::from_secs(1),
                longest_wait: Duration::from_millis(wait_ms),
            }; 3],
            elections: 1,
            peak_bytes: 5_000_000,
        };
        let quorate = [10, 900, 50].map(|wait| (SystemKind::Quorate, wait));
        let rounds: Vec<_> = quorate
            .into_iter()
            .chain([(SystemKind::Etcd, 200)])
            .map(round)
            .collect();
        let table = table(&rounds);
        let last: Vec<_> = table
            .trim_end()
            .lines()
            .last()
            .expect("a row")
            .split_whitespace()
            .collect();
        assert_eq!(
            last,
            ["10", "compaction", "quorate", "50", "0.25x", "1000", "3", "5"]
        );
        assert_eq!(json_rows(&rounds, &Value::Null).len(), 12);
    }
}
