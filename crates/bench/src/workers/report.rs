//! The results of `quorate bench workers`, as text and as JSON.

use std::fmt::Write;

use serde_json::{Value, json};

use super::options::WorkerOptions;
use crate::host_stats;
use crate::percentile::Percentiles;
use crate::table::text_table;

/// The results of the workers benchmark.
#[derive(Debug, Clone)]
pub struct WorkerReport {
    /// The client's write outage when the leader of the empty cluster is killed, in milliseconds.
    pub(super) empty_outage_ms: Option<Percentiles>,
    /// The same outage after the cluster was populated.
    pub(super) full_outage_ms: Option<Percentiles>,
    /// The total of failed calls, lost writes, duplicated writes and unrecovered rounds.
    pub(super) failures: u64,
    /// Seconds from starting the workers until every segment was indexed and served.
    pub(super) fill_s: u64,
    /// The leader's memory per segment in bytes, counting only the growth after the workers joined.
    pub(super) bytes_per_segment: u64,
    /// The leader's memory per worker without assignments, in bytes.
    pub(super) bytes_per_worker: u64,
    /// The fraction of a core used to assign work to workers, with 0 and with 100 catalog changes per second.
    pub(super) planner_cpu: [f64; 2],
    pub(super) victim_segments: u64, // Those of the query node that was killed.
    /// Milliseconds from that node's death until all its segments were reassigned.
    pub(super) reassigned_ms: f64,
    /// The part of `reassigned_ms` in which the leader waited for that node to reconnect.
    pub(super) grace_ms: f64,
    pub(super) options: WorkerOptions,
    pub(super) load_averages: [Option<f64>; 2], // Before and after the run.
    pub(super) at_unix_ms: u64,
}

impl WorkerReport {
    /// Whether every round recovered, no call failed, and no write was lost or duplicated.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.failures == 0
    }

    /// Formats the report as text.
    #[must_use]
    pub fn table(&self) -> String {
        let WorkerOptions {
            collections,
            segments,
            workers,
            query_nodes,
            ..
        } = &self.options;
        let mut text = format!(
            "{segments:>12} segments of {collections} collections, indexed and served by {query_nodes} of {workers} workers after {} s\n\
             {:>12} bytes of leader memory per segment, and {} per worker\n\
             {:>12.1} % of a core for planning while nothing changes, {:.1} % with 100 changes a second\n\
             {:>12.0} ms to reassign the {} segments of a killed query node, \
             including a grace period of {:.0} ms\n",
            self.fill_s,
            self.bytes_per_segment,
            self.bytes_per_worker,
            100.0 * self.planner_cpu[0],
            100.0 * self.planner_cpu[1],
            self.reassigned_ms,
            self.victim_segments,
            self.grace_ms,
        );
        let row = |name: &str, outage: &Percentiles| {
            let figures = [outage.p50, outage.p90, outage.max].map(|ms| format!("{ms:.1}"));
            std::iter::once(name.to_owned())
                .chain(figures)
                .collect::<Vec<String>>()
        };
        if let (Some(empty), Some(full)) = (&self.empty_outage_ms, &self.full_outage_ms) {
            let head = ["leader killed", "p50", "p90", "max"].map(str::to_owned);
            let rows = [row("empty cluster", empty), row("full cluster", full)];
            let _ = write!(
                text,
                "\noutage in ms, as the client saw it\n{}",
                text_table(&head, &rows)
            );
        }
        text
    }

    /// Formats the report as one newline-terminated line of JSON.
    #[must_use]
    pub fn json_line(&self) -> String {
        let [before, after] = self.load_averages;
        let [empty, full] = [self.empty_outage_ms, self.full_outage_ms].map(|ms| ms.map(Percentiles::json));
        let line: Value = json!({
            "bench": "workers",
            "collections": self.options.collections,
            "segments": self.options.segments,
            "workers": self.options.workers,
            "query_nodes": self.options.query_nodes,
            "fill_s": self.fill_s,
            "bytes_per_segment": self.bytes_per_segment,
            "bytes_per_worker": self.bytes_per_worker,
            "planning_idle": self.planner_cpu[0],
            "planning_busy": self.planner_cpu[1],
            "left": self.victim_segments,
            "reassigned_ms": self.reassigned_ms,
            "grace_ms": self.grace_ms,
            "gap_ms": { "empty": empty, "filled": full },
            "rounds": self.options.rounds,
            "wrong": self.failures,
            "replicas": self.options.replicas,
            "load": { "before": before, "after": after, "cores": host_stats::cores() },
            "commit": self.options.commit,
            "at_unix_ms": self.at_unix_ms,
        });
        line.to_string() + "\n"
    }
}

#[cfg(test)]
mod tests {
    use super::super::options::tests::options;
    use super::*;

    #[test]
    fn report_is_formatted_as_table_and_json() {
        let report = WorkerReport {
            empty_outage_ms: Percentiles::of_ns(&[6_000_000]),
            full_outage_ms: Percentiles::of_ns(&[7_000_000, 8_000_000]),
            failures: 0,
            fill_s: 9,
            bytes_per_segment: 599,
            bytes_per_worker: 40_000,
            planner_cpu: [0.001, 0.04],
            victim_segments: 50,
            reassigned_ms: 1_234.0,
            grace_ms: 1_000.0,
            options: options(),
            load_averages: [Some(0.5), None],
            at_unix_ms: 7,
        };
        let want = "        1000 segments of 10 collections, indexed and served by 4 of 12 workers after 9 s
         599 bytes of leader memory per segment, and 40000 per worker
         0.1 % of a core for planning while nothing changes, 4.0 % with 100 changes a second
        1234 ms to reassign the 50 segments of a killed query node, including a grace period of 1000 ms

outage in ms, as the client saw it
leader killed  p50  p90  max
empty cluster  6.0  6.0  6.0
full cluster   7.0  8.0  8.0
";
        assert_eq!(report.table(), want);
        let line: Value = serde_json::from_str(&report.json_line()).expect("JSON");
        assert_eq!(line["gap_ms"]["filled"]["max"], 8.0);
        assert!(report.is_clean());
    }
}
