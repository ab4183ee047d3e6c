//! Formats the results of the benchmark that compares Quorate with etcd, as a table and as JSON lines.

use std::fmt::Write;

use quorate_bench::parts::text_table;
use serde_json::{Value, json};

use crate::bulk;
use crate::elections;
use crate::figures::Figures;
use crate::footprint;
use crate::plan::{ORDINARY, SystemKind, TAKEOVER_READS, Workload};
use crate::system::MEMBERS;

const COLUMNS: [&str; 12] = [
    "op",
    "clients",
    "system",
    "per s",
    "ratio",
    "p50",
    "p99",
    "p99.9",
    "server us",
    "switches",
    "client us",
    "failed",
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
    /// `None` if each table has its own size.
    pub(crate) value_bytes: Option<usize>,
    pub(crate) cores: usize,
    pub(crate) load_before: Option<f64>, // The machine's load average.
    pub(crate) load_after: Option<f64>,
    pub(crate) file_system: Option<String>,
    pub(crate) commit: String,
    pub(crate) at_unix_ms: u64,
    /// The percentage of a core that each system uses without requests.
    pub(crate) idle_cpu_percent: Vec<(SystemKind, f64)>,
    pub(crate) uses_tonic: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) environment: Environment,
    pub(crate) rows: Vec<Row>,
    pub(crate) elections: Vec<elections::Count>,
    pub(crate) bulk: Vec<bulk::Round>,
    pub(crate) footprint: Vec<footprint::Round>,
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
                "calls (watch: events) per second, and their latency in ms; per call, the processor time and context\n\
                 switches of the {MEMBERS} servers, and the processor time of the client"
            );
            let rows: Vec<Vec<String>> = self.rows.iter().map(|row| self.row(row)).collect();
            text += &text_table(&COLUMNS.map(str::to_owned), &rows);
        }
        let with_takeover_reads = [&ORDINARY[..], &TAKEOVER_READS].concat();
        for (name, workloads) in [("with", &with_takeover_reads[..]), ("without", &ORDINARY)] {
            if let Some((mean, lowest)) = self.mean_and_lowest_ratio(workloads) {
                let _ = writeln!(
                    text,
                    "\nthe {} ordinary workloads {name} list-4: geometric mean {mean:.2}x, lowest {lowest:.2}x",
                    workloads.len()
                );
            }
        }
        if !self.footprint.is_empty() {
            text += &footprint::table(&self.footprint);
        }
        if !self.bulk.is_empty() {
            text += &bulk::table(&self.bulk);
        }
        if !self.elections.is_empty() {
            text += &elections::table(&self.elections);
        }
        let failures = self.rows.iter().filter_map(|row| {
            let why = row.figures.first_failure.as_ref()?;
            let (op, clients) = (row.workload.op.name(), row.workload.clients);
            Some(format!(
                "{} {op} {clients}: the first failure: {why}",
                row.kind.name()
            ))
        });
        for line in failures {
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
            whole(figures.servers_cpu_us),
            format_cell(figures.server_switches, |switches| format!("{switches:.1}")),
            whole(figures.client_cpu_us),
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

    /// The geometric mean and the minimum of the throughput ratios of `workloads`, if all were measured.
    fn mean_and_lowest_ratio(&self, workloads: &[Workload]) -> Option<(f64, f64)> {
        let ratio = |workload: &Workload| {
            let mut rows = self.rows.iter();
            self.ratio(rows.find(|row| (row.workload, row.kind) == (*workload, SystemKind::Quorate))?)
        };
        let ratios: Vec<f64> = workloads.iter().map(ratio).collect::<Option<_>>()?;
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
                "tonic_client": self.environment.uses_tonic,
                "measurements": figures.measurements,
                "count": figures.count,
                "per_s": figures.rate,
                "rates": figures.rates,
                "p50_ms": figures.p50_ms,
                "p99_ms": figures.p99_ms,
                "p999_ms": figures.p999_ms,
                "servers_cpu_us": figures.servers_cpu_us,
                "servers_context_switches": figures.server_switches,
                "client_cpu_us": figures.client_cpu_us,
                "failed": figures.failed,
                "setting": self.environment.json(),
            })
        });
        let bulk = bulk::json_rows(&self.bulk, &self.environment.json());
        rows.chain(bulk)
            .chain(elections::json_rows(&self.elections, &self.environment.json()))
            .chain(footprint::json_rows(&self.footprint, &self.environment.json()))
            .map(|line| line.to_string() + "\n")
            .collect()
    }
}

fn format_cell<T>(value: Option<T>, text: impl FnOnce(T) -> String) -> String {
    value.map_or_else(|| "-".to_owned(), text)
}

impl Environment {
    fn line(&self) -> String {
        let format_load = |load: Option<f64>| format_cell(load, |load| format!("{load:.2}"));
        let idle = self
            .idle_cpu_percent
            .iter()
            .map(|(kind, percent)| format!(", {} idle {percent:.1} % of a core", kind.name()));
        format!(
            "{MEMBERS} members, {}measurements of {} s; {} cores, load {} before and {} after{}; data on {}; commit {}",
            self.value_bytes
                .map_or_else(String::new, |bytes| format!("{bytes} B values, ")),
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
            .idle_cpu_percent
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
                servers_cpu_us: Some(263.4),
                server_switches: Some(24.96),
                client_cpu_us: Some(50.0),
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
                value_bytes: Some(256),
                cores: 2,
                load_before: Some(0.5),
                file_system: Some("ext4".to_owned()),
                commit: "abc".to_owned(),
                idle_cpu_percent: vec![(SystemKind::Quorate, 1.04)],
                ..Environment::default()
            },
            rows: vec![
                row(Op::Put, SystemKind::Etcd, 5_000.0),
                row(Op::Put, SystemKind::Quorate, 10_400.0),
                without_etcd_row,
            ],
            ..Report::default()
        }
    }

    #[test]
    fn each_mean_needs_all_of_its_workloads() {
        let mut report = Report::default();
        for (number, workload) in ORDINARY.into_iter().chain(TAKEOVER_READS).enumerate() {
            assert_eq!(
                report.table().contains("without list-4"),
                number >= ORDINARY.len()
            );
            assert!(!report.table().contains("with list-4"));
            let rate = if workload.op == Op::ListSmall {
                12_800.0
            } else {
                [50.0, 800.0][number % 2]
            };
            for (kind, rate) in [(SystemKind::Etcd, 100.0), (SystemKind::Quorate, rate)] {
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
        assert!(
            report
                .table()
                .contains("without list-4: geometric mean 2.00x, lowest 0.50x")
        );
        assert!(
            report
                .table()
                .contains("with list-4: geometric mean 4.00x, lowest 0.50x")
        );
    }

    #[test]
    fn table_has_the_expected_text() {
        let want = "\
calls (watch: events) per second, and their latency in ms; per call, the processor time and context
switches of the 3 servers, and the processor time of the client
op   clients  system   per s  ratio   p50    p99  p99.9  server us  switches  client us  failed
put       64  etcd      5000      -  1.23  10.00  20.50        263      25.0         50       0
put       64  quorate  10400  2.08x  1.23  10.00  20.50        263      25.0         50       0
get       64  quorate      -      -     -      -      -          -         -          -       2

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
        assert_eq!(lines.len(), 3);
        assert_eq!(
            (&lines[1]["per_s"], &lines[1]["system"]),
            (&json!(10_400.0), &json!("quorate"))
        );
        assert_eq!(lines[1]["servers_context_switches"], json!(24.96));
        assert_eq!(lines[2]["per_s"], Value::Null);
        assert_eq!(lines[0]["setting"]["commit"], json!("abc"));
    }
}
