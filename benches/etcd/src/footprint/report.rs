//! Formats the results of the footprint benchmark (memory, idle processor use and restart time) as a table and
//! as JSON.

use quorate_bench::parts::text_table;
use serde_json::{Value, json};

use super::data_set::DataSet;
use crate::figures::median;
use crate::plan::SystemKind;

/// The results of one new cluster. Memory is resident memory, in millions of bytes.
#[derive(Debug)]
pub(crate) struct Round {
    pub(super) kind: SystemKind,
    pub(super) data: DataSet,
    /// The memory of the largest member, before any write.
    pub(super) empty_mb: f64,
    /// The processor use of all members together, before any write.
    pub(super) empty_cpu_percent: f64,
    /// The memory of the largest member, with all keys.
    pub(super) filled_mb: f64,
    /// The time from starting a killed follower until it serves a linearizable read.
    pub(super) restart_ms: f64,
    pub(super) restarted_mb: f64,
}

/// One table for each data set.
pub(crate) fn table(rounds: &[Round]) -> String {
    let sets = rounds.chunk_by(|left, right| left.data == right.data);
    sets.map(|rounds| data_set_table(rounds[0].data, rounds))
        .collect::<Vec<_>>()
        .join("\n")
}

fn data_set_table(data: DataSet, rounds: &[Round]) -> String {
    let row = |name: &str, figure: fn(&Round) -> f64| {
        let [etcd, quorate] = [SystemKind::Etcd, SystemKind::Quorate].map(|kind| {
            let rounds = rounds.iter().filter(|round| round.kind == kind);
            median(&rounds.map(figure).collect::<Vec<_>>())
        });
        let ratio = quorate.zip(etcd.filter(|etcd| *etcd > 0.0));
        let cells = [
            Some(name.to_owned()),
            etcd.map(|etcd| format!("{etcd:.1}")),
            quorate.map(|quorate| format!("{quorate:.1}")),
            ratio.map(|(quorate, etcd)| format!("{:.2}x", quorate / etcd)),
        ];
        cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())).to_vec()
    };
    let rows = [
        row("empty: memory of the largest member, MB", |round| round.empty_mb),
        row("empty: CPU of all members, % of a core", |round| {
            round.empty_cpu_percent
        }),
        row("filled: memory of the largest member, MB", |round| {
            round.filled_mb
        }),
        row("filled: restart of a follower, ms", |round| round.restart_ms),
        row("filled: memory of that follower, MB", |round| round.restarted_mb),
    ];
    let table = text_table(&["median", "etcd", "quorate", "ratio"].map(str::to_owned), &rows);
    format!(
        "an idle cluster, empty and filled with {} keys x {} versions x {} B\n{table}",
        data.keys, data.versions_per_key, data.value_bytes
    )
}

/// One JSON object for each round.
pub(crate) fn json_rows(rounds: &[Round], environment: &Value) -> Vec<Value> {
    let row = |round: &Round| {
        json!({
            "op": "footprint",
            "keys": round.data.keys,
            "versions_per_key": round.data.versions_per_key,
            "value_bytes": round.data.value_bytes,
            "system": round.kind.name(),
            "empty_mb": round.empty_mb,
            "empty_cpu_percent": round.empty_cpu_percent,
            "filled_mb": round.filled_mb,
            "restart_ms": round.restart_ms,
            "restarted_mb": round.restarted_mb,
            "setting": environment,
        })
    };
    rounds.iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratio_compares_the_medians_of_quorate_and_etcd() {
        let round = |kind, filled_mb| Round {
            kind,
            data: DataSet::all(10)[0],
            empty_mb: 1.0,
            empty_cpu_percent: 0.0,
            filled_mb,
            restart_ms: 3.0,
            restarted_mb: 4.0,
        };
        let mut rounds = Vec::from([10.0, 900.0, 50.0].map(|mb| round(SystemKind::Quorate, mb)));
        rounds.push(round(SystemKind::Etcd, 200.0));
        rounds.push(Round {
            data: DataSet::all(10)[1],
            ..round(SystemKind::Etcd, 7.0)
        });
        let table = table(&rounds).split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(table.contains("largest member, MB 200.0 50.0 0.25x"), "{table}");
        assert!(table.contains("% of a core 0.0 0.0 -"), "{table}");
        let (_, second) = table
            .split_once("5 keys x 2 versions x 256 B")
            .expect("a second table");
        assert!(second.contains("largest member, MB 7.0 - -"), "{table}");
        assert_eq!(json_rows(&rounds, &Value::Null)[1]["filled_mb"], json!(900.0));
    }
}
