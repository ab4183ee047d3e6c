//! Formats the report of a failover benchmark.

use std::fmt::Write;

use comfy_table::{CellAlignment, Table, presets};

use crate::percentile::Percentiles;
use crate::report::{FailoverReport, FaultResult, RESTART_LABEL, RunEnvironment};
use crate::stall_monitor::STALL_MS;

const HEADER: [&str; 12] = [
    "system",
    "fault",
    "rounds",
    "p50",
    "p90",
    "p99",
    "max",
    "failed",
    "lost",
    "duplicated",
    "writes",
    "late",
];

impl FailoverReport {
    /// Formats the outages, phases, ratios and settings as text.
    #[must_use]
    pub fn table(&self) -> String {
        let mut text = String::new();
        let rows: Vec<Vec<String>> = self.results.iter().map(row).collect();
        let _ = writeln!(text, "outage in ms, as the client saw it");
        text += &text_table(&HEADER.map(str::to_owned), &rows);
        self.write_stall_free(&mut text);
        self.write_phases(&mut text);
        let ratios = self.ratios();
        if !ratios.is_empty() {
            let _ = writeln!(text, "\nmedian outage relative to quorate");
            let rows = ratios
                .into_iter()
                .map(|(system, fault, ratio)| vec![system, fault, format!("{ratio:.1}x")]);
            text += &text_table(
                &["system", "fault", "ratio"].map(str::to_owned),
                &rows.collect::<Vec<_>>(),
            );
        }
        self.write_remarks(&mut text);
        let _ = writeln!(text, "\n{}", environment(&self.environment));
        text
    }

    /// The results without the rounds in which the machine stalled, if there were any.
    fn write_stall_free(&self, text: &mut String) {
        let has_stalls = |result: &&FaultResult| result.stall_free_rounds < result.rounds;
        let rows: Vec<Vec<String>> = self
            .results
            .iter()
            .filter(has_stalls)
            .map(stall_free_row)
            .collect();
        if rows.is_empty() {
            return;
        }
        let _ = writeln!(
            text,
            "\nexcluding rounds in which the machine stalled for {STALL_MS} ms"
        );
        text.push_str(&text_table(
            &HEADER[..7]
                .iter()
                .map(|&head| head.to_owned())
                .collect::<Vec<_>>(),
            &rows,
        ));
    }

    fn write_phases(&self, text: &mut String) {
        for result in self.results.iter().filter(|result| !result.phases_ms.is_empty()) {
            let _ = writeln!(
                text,
                "\n{} {}: ms from the fault to each phase",
                result.system, result.fault
            );
            let rows = result.phases_ms.iter().map(|(name, percentiles)| {
                let mut row = vec![name.clone()];
                row.extend(percentile_cells(Some(percentiles)));
                row
            });
            text.push_str(&text_table(
                &["phase", "p50", "p90", "p99", "max"].map(str::to_owned),
                &rows.collect::<Vec<_>>(),
            ));
        }
    }

    fn write_remarks(&self, text: &mut String) {
        let mut remark = |line: String| {
            let _ = writeln!(text, "\n{line}");
        };
        for result in &self.results {
            let (system, fault) = (&result.system, &result.fault);
            if let Some(why) = &result.first_failure {
                remark(format!("{system} {fault}: the first failed call: {why}"));
            }
            if result.unrecovered > 0 {
                remark(format!(
                    "{system} {fault}: the cluster did not recover from {} faults",
                    result.unrecovered
                ));
            }
            if result.extra_election_rounds > 0 {
                remark(format!(
                    "{system} {fault}: {} rounds took more than one election",
                    result.extra_election_rounds
                ));
            }
            if result.late_sends > 0 {
                let (late, writes, delay) = (result.late_sends, result.writes, result.max_send_delay_ms);
                remark(format!(
                    "{system} {fault}: {late} of {writes} writes were sent more than 1 ms late, by at most {delay:.1} ms"
                ));
            }
        }
        if self
            .environment
            .file_system
            .as_deref()
            .is_some_and(crate::host_stats::is_in_memory)
        {
            remark(
                "the data directory is in memory, where fsync costs nothing; use --dir on a disk".to_owned(),
            );
        }
        if let Some(why) = &self.aborted {
            remark(format!("the run ended early: {why}"));
        }
    }
}

fn row(result: &FaultResult) -> Vec<String> {
    let mut row = vec![
        result.system.clone(),
        result.fault.clone(),
        result.rounds.to_string(),
    ];
    row.extend(percentile_cells(result.outage_ms.as_ref()));
    let counts = [
        result.failed_calls,
        result.lost,
        result.duplicated,
        result.writes,
        result.late_sends,
    ];
    if result.fault == RESTART_LABEL {
        row.extend(counts.map(|_| "-".to_owned()));
    } else {
        row.extend(counts.map(|count| count.to_string()));
    }
    row
}

fn stall_free_row(result: &FaultResult) -> Vec<String> {
    let mut row = vec![
        result.system.clone(),
        result.fault.clone(),
        result.stall_free_rounds.to_string(),
    ];
    row.extend(percentile_cells(result.stall_free_outage_ms.as_ref()));
    row
}

fn percentile_cells(percentiles: Option<&Percentiles>) -> [String; 4] {
    match percentiles {
        Some(times) => [times.p50, times.p90, times.p99, times.max].map(|ms| format!("{ms:.1}")),
        None => std::array::from_fn(|_| "-".to_owned()),
    }
}

fn environment(environment: &RunEnvironment) -> String {
    let format_load = |load: Option<f64>| load.map_or_else(|| "?".to_owned(), |load| format!("{load:.2}"));
    format!(
        "{} members, profile {}, {} objects, {} MB of ballast; {} cores, load {} before and {} after, data on {}; commit {}",
        environment.replicas,
        environment.profile.as_deref().unwrap_or("default"),
        environment.objects,
        environment.ballast_mb,
        environment.cores,
        format_load(environment.load_before),
        format_load(environment.load_after),
        environment.file_system.as_deref().unwrap_or("?"),
        environment.commit,
    )
}

/// Renders a borderless table. Columns with text are aligned left, columns of numbers right.
#[must_use]
pub fn text_table(head: &[String], rows: &[Vec<String>]) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(head).add_rows(rows);
    for column in table.column_iter_mut() {
        let mut cells = rows.iter().filter_map(|row| row.get(column.index));
        if !cells.any(|cell| cell.starts_with(char::is_alphabetic)) {
            column.set_cell_alignment(CellAlignment::Right);
        }
        column.set_padding((0, 2));
    }
    table.trim_fmt() + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::fault_result;

    #[test]
    fn table_has_the_expected_text() {
        let mut etcd = fault_result("etcd-10-50", "kill", &[90]);
        etcd.late_sends = 0;
        let mut quorate = fault_result("quorate", "kill", &[8, 9, 40]);
        quorate.late_sends = 0;
        quorate.stall_free_rounds = 2;
        quorate.stall_free_outage_ms = Percentiles::of_ns(&[8_000_000, 9_000_000]);
        let environment = RunEnvironment {
            replicas: 3,
            objects: 1_000,
            commit: "abc".to_owned(),
            load_before: Some(0.5),
            cores: 2,
            file_system: Some("tmpfs".to_owned()),
            ..RunEnvironment::default()
        };
        let results = vec![
            quorate,
            etcd,
            FaultResult::of_restarts("quorate", vec![700_000_000]),
        ];
        let report = FailoverReport {
            results,
            environment,
            aborted: Some("the disk is full".to_owned()),
        };
        let want = "\
outage in ms, as the client saw it
system      fault    rounds    p50    p90    p99    max  failed  lost  duplicated  writes  late
quorate     kill          3    9.0   40.0   40.0   40.0       0     0           0    3000     0
etcd-10-50  kill          1   90.0   90.0   90.0   90.0       0     0           0    1000     0
quorate     restart       1  700.0  700.0  700.0  700.0       -     -           -       -     -

excluding rounds in which the machine stalled for 10 ms
system   fault  rounds  p50  p90  p99  max
quorate  kill        2  8.0  9.0  9.0  9.0

quorate kill: ms from the fault to each phase
phase     p50   p90   p99   max
detected  1.8   8.0   8.0   8.0
client    9.0  40.0  40.0  40.0

median outage relative to quorate
system      fault  ratio
etcd-10-50  kill   10.0x

the data directory is in memory, where fsync costs nothing; use --dir on a disk

the run ended early: the disk is full

3 members, profile default, 1000 objects, 0 MB of ballast; 2 cores, load 0.50 before and ? after, data on tmpfs; commit abc
";
        assert_eq!(report.table(), want);
    }
}
