//! Formats the results of the benchmark that compares Quorate with etcd, as a table and as JSON lines.

use std::fmt::Write;

use quorate_bench::Percentiles;
use quorate_bench::parts::text_table;
use serde_json::{Value, json};

use crate::bulk;
use crate::figures::Figures;
use crate::kill::results::KillResults;
use crate::plan::{ORDINARY, SystemKind, Workload};
use crate::system::MEMBERS;

/// `cpu us` and `own us` are the processor microseconds per call of the servers and of the load generator.
const HEAD: [&str; 11] = [
    "op", "clients", "system", "per s", "ratio", "p50", "p99", "p99.9", "cpu us", "own us", "failed",
];
const KILLS_HEAD: [&str; 10] = [
    "system", "client", "rounds", "gap p50", "gap max", "silence", "slowest", "failed", "puts", "late",
];

#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) workload: Workload,
    pub(crate) kind: SystemKind,
    pub(crate) figures: Figures,
}

#[derive(Debug, Default)]
pub(crate) struct Environment {
    pub(crate) seconds: f64,
    pub(crate) value_bytes: usize,
    pub(crate) cores: usize,
    pub(crate) load_before: Option<f64>, // The machine's load average.
    pub(crate) load_after: Option<f64>,
    pub(crate) file_system: Option<String>,
    pub(crate) commit: String,
    pub(crate) at_unix_ms: u64,
    /// The percentage of a core that each system uses without requests.
    pub(crate) idle: Vec<(SystemKind, f64)>,
    pub(crate) uses_tonic: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) environment: Environment,
    pub(crate) rows: Vec<Row>,
    pub(crate) kills: Vec<KillResults>,
    pub(crate) bulk: Vec<bulk::Round>,
}

impl Report {
    pub(crate) fn new(environment: Environment) -> Self {
        Self {
            environment,
            ..Self::default()
        }
    }

    pub(crate) fn table(&self) -> String {
        let mut text = String::new();
        if !self.rows.is_empty() {
            let _ = writeln!(
                text,
                "calls (watch: events) per second, their times in ms, processor time of the {MEMBERS} servers and of the client for each"
            );
            let rows: Vec<Vec<String>> = self.rows.iter().map(|row| self.row(row)).collect();
            text += &text_table(&HEAD.map(str::to_owned), &rows);
        }
        if let Some((mean, lowest)) = self.ordinary_summary() {
            let _ = writeln!(
                text,
                "\nthe ten ordinary workloads: geometric mean {mean:.2}x, lowest {lowest:.2}x"
            );
        }
        if !self.bulk.is_empty() {
            text += &bulk::table(&self.bulk);
        }
        if !self.kills.is_empty() {
            let _ = writeln!(
                text,
                "\nthe leader killed under 1,000 puts per second: gap from the kill to the first response, ms; medians of the longest\n\
                 silence and of the slowest put of each round"
            );
            let rows: Vec<Vec<String>> = self.kills.iter().map(kills_row).collect();
            text += &text_table(&KILLS_HEAD.map(str::to_owned), &rows);
        }
        let failures = self.rows.iter().filter_map(|row| {
            let why = row.figures.first_failure.as_ref()?;
            let (op, clients) = (row.workload.op.name(), row.workload.clients);
            Some(format!(
                "{} {op} {clients}: the first failure: {why}",
                row.kind.name()
            ))
        });
        let kills = self.kills.iter().filter_map(|kills| {
            let why = kills.first_failure.as_ref()?;
            let (system, client) = (kills.kind.name(), kills.known_endpoints.name());
            Some(format!("{system} kill, {client}: the first failure: {why}"))
        });
        for line in failures.chain(kills) {
            let _ = writeln!(text, "\n{line}");
        }
        let _ = write!(text, "\n{}", self.environment.line());
        text
    }

    fn row(&self, row: &Row) -> Vec<String> {
        let figures = &row.figures;
        let ratio = (row.kind == SystemKind::Quorate)
            .then(|| self.ratio(row))
            .flatten();
        let ms = |value: Option<f64>| format_cell(value, |value| format!("{value:.2}"));
        let whole = |value: Option<f64>| format_cell(value, |value| format!("{value:.0}"));
        vec![
            row.workload.op.name().to_owned(),
            row.workload.clients.to_string(),
            row.kind.name().to_owned(),
            whole(figures.rate),
            format_cell(ratio, |ratio| format!("{ratio:.2}x")),
            ms(figures.p50_ms),
            ms(figures.p99_ms),
            ms(figures.p999_ms),
            whole(figures.servers_us),
            whole(figures.client_us),
            figures.failed.to_string(),
        ]
    }

    /// The row's throughput divided by etcd's for the same workload.
    fn ratio(&self, row: &Row) -> Option<f64> {
        let same = |other: &&Row| other.workload == row.workload && other.kind == SystemKind::Etcd;
        let etcd = self.rows.iter().find(same)?.figures.rate?;
        (etcd > 0.0)
            .then(|| row.figures.rate.map(|rate| rate / etcd))
            .flatten()
    }

    /// The geometric mean and the minimum of the throughput ratios of [`ORDINARY`], if all were measured.
    fn ordinary_summary(&self) -> Option<(f64, f64)> {
        let ratio = |workload: &Workload| {
            let mut rows = self.rows.iter();
            self.ratio(rows.find(|row| (row.workload, row.kind) == (*workload, SystemKind::Quorate))?)
        };
        let ratios: Vec<f64> = ORDINARY.iter().map(ratio).collect::<Option<_>>()?;
        let mean = ratios.iter().product::<f64>().powf(1.0 / ratios.len() as f64);
        Some((mean, ratios.into_iter().fold(f64::INFINITY, f64::min)))
    }

    /// One newline-terminated line of JSON for each row.
    pub(crate) fn json_lines(&self) -> String {
        let rows = self.rows.iter().map(|row| {
            let figures = &row.figures;
            json!({
                "op": row.workload.op.name(),
                "clients": row.workload.clients,
                "system": row.kind.name(),
                "general_client": self.environment.uses_tonic,
                "stretches": figures.measurements,
                "count": figures.count,
                "per_s": figures.rate,
                "rates": figures.rates,
                "p50_ms": figures.p50_ms,
                "p99_ms": figures.p99_ms,
                "p999_ms": figures.p999_ms,
                "servers_cpu_us": figures.servers_us,
                "client_cpu_us": figures.client_us,
                "failed": figures.failed,
                "setting": self.environment.json(),
            })
        });
        let kills = self.kills.iter().map(|kills| {
            json!({
                "op": "kill",
                "client": kills.known_endpoints.name(),
                "system": kills.kind.name(),
                "rounds": kills.rounds,
                "gap_ms": kills.gap_ms().map(Percentiles::json),
                "silence_ms": kills.silence_ms().map(Percentiles::json),
                "slowest_ms": kills.slowest_ms().map(Percentiles::json),
                "unrecovered": kills.unrecovered,
                "failed": kills.failed,
                "puts": kills.puts,
                "late": kills.late,
                "setting": self.environment.json(),
            })
        });
        let bulk = bulk::json_rows(&self.bulk, &self.environment.json());
        rows.chain(kills)
            .chain(bulk)
            .map(|line| line.to_string() + "\n")
            .collect()
    }
}

fn kills_row(kills: &KillResults) -> Vec<String> {
    let ms = |value: Option<f64>| format_cell(value, |value| format!("{value:.1}"));
    let gap = kills.gap_ms();
    vec![
        kills.kind.name().to_owned(),
        kills.known_endpoints.name().to_owned(),
        kills.rounds.to_string(),
        ms(gap.as_ref().map(|gap| gap.p50)),
        ms(gap.as_ref().map(|gap| gap.max)),
        ms(kills.silence_ms().map(|percentiles| percentiles.p50)),
        ms(kills.slowest_ms().map(|percentiles| percentiles.p50)),
        kills.failed.to_string(),
        kills.puts.to_string(),
        kills.late.to_string(),
    ]
}

fn format_cell<T>(value: Option<T>, text: impl FnOnce(T) -> String) -> String {
    value.map_or_else(|| "-".to_owned(), text)
}

impl Environment {
    fn line(&self) -> String {
        let format_load = |load: Option<f64>| format_cell(load, |load| format!("{load:.2}"));
        let idle = self
            .idle
            .iter()
            .map(|(kind, percent)| format!(", {} idle {percent:.1} % of a core", kind.name()));
        format!(
            "{MEMBERS} members, {} B values, measurements of {} s; {} cores, load {} before and {} after{}; data on {}; commit {}",
            self.value_bytes,
            self.seconds,
            self.cores,
            format_load(self.load_before),
            format_load(self.load_after),
            idle.collect::<String>(),
            self.file_system.as_deref().unwrap_or("?"),
            self.commit,
        )
    }

    fn json(&self) -> Value {
        let idle = self
            .idle
            .iter()
            .map(|(kind, percent)| (kind.name().to_owned(), json!(percent)));
        json!({
            "seconds": self.seconds,
            "cores": self.cores,
            "load": { "before": self.load_before, "after": self.load_after },
            "idle_percent": idle.collect::<serde_json::Map<String, Value>>(),
            "file_system": self.file_system,
            "commit": self.commit,
            "at_unix_ms": self.at_unix_ms,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kill::results::Endpoints;
    use crate::plan::Op;

    fn report() -> Report {
        let row = |op, kind, rate: f64| Row {
            workload: Workload { op, clients: 64 },
            kind,
            figures: Figures {
                rate: Some(rate),
                p50_ms: Some(1.234),
                p99_ms: Some(10.0),
                p999_ms: Some(20.5),
                servers_us: Some(263.4),
                client_us: Some(50.0),
                ..Figures::default()
            },
        };
        let mut without_etcd_row = row(Op::Get, SystemKind::Quorate, 9.0);
        without_etcd_row.figures = Figures {
            failed: 2,
            first_failure: Some("Unavailable: gone".to_owned()),
            ..Figures::default()
        };
        Report {
            environment: Environment {
                seconds: 5.0,
                value_bytes: 256,
                cores: 2,
                load_before: Some(0.5),
                file_system: Some("ext4".to_owned()),
                commit: "abc".to_owned(),
                idle: vec![(SystemKind::Quorate, 1.04)],
                ..Environment::default()
            },
            rows: vec![
                row(Op::Put, SystemKind::Etcd, 5_000.0),
                row(Op::Put, SystemKind::Quorate, 10_400.0),
                without_etcd_row,
            ],
            kills: vec![KillResults {
                rounds: 2,
                gaps_ns: vec![20_000_000, 9_000_000],
                puts: 900,
                ..KillResults::new(SystemKind::Quorate, Endpoints::Follower)
            }],
            bulk: Vec::new(),
        }
    }

    #[test]
    fn the_mean_needs_all_ten_ordinary_workloads() {
        let mut report = Report::default();
        for (number, workload) in ORDINARY.into_iter().enumerate() {
            assert_eq!(report.ordinary_summary(), None);
            for (kind, rate) in [
                (SystemKind::Etcd, 100.0),
                (SystemKind::Quorate, [50.0, 800.0][number % 2]),
            ] {
                let figures = Figures {
                    rate: Some(rate),
                    ..Figures::default()
                };
                report.rows.push(Row {
                    workload,
                    kind,
                    figures,
                });
            }
        }
        assert!(report.table().contains("geometric mean 2.00x, lowest 0.50x"));
    }

    #[test]
    fn table_has_the_expected_text() {
        let want = "\
calls (watch: events) per second, their times in ms, processor time of the 3 servers and of the client for each
op   clients  system   per s  ratio   p50    p99  p99.9  cpu us  own us  failed
put       64  etcd      5000      -  1.23  10.00  20.50     263      50       0
put       64  quorate  10400  2.08x  1.23  10.00  20.50     263      50       0
get       64  quorate      -      -     -      -      -       -       -       2

the leader killed under 1,000 puts per second: gap from the kill to the first response, ms; medians of the longest
silence and of the slowest put of each round
system   client    rounds  gap p50  gap max  silence  slowest  failed  puts  late
quorate  follower       2      9.0     20.0        -        -       0   900     0

quorate get 64: the first failure: Unavailable: gone

3 members, 256 B values, measurements of 5 s; 2 cores, load 0.50 before and - after, quorate idle 1.0 % of a core; data on ext4; commit abc";
        assert_eq!(report().table(), want);
    }

    #[test]
    fn json_has_one_line_per_row() {
        let lines = report().json_lines();
        let lines: Vec<Value> = lines
            .lines()
            .map(|line| serde_json::from_str(line).expect("JSON"))
            .collect();
        assert_eq!(lines.len(), 4);
        assert_eq!(
            (&lines[1]["per_s"], &lines[1]["system"]),
            (&json!(10_400.0), &json!("quorate"))
        );
        assert_eq!(lines[2]["per_s"], Value::Null);
        assert_eq!(lines[3]["gap_ms"]["max"], json!(20.0));
        assert_eq!(lines[0]["setting"]["commit"], json!("abc"));
    }
}
