//! Statistics of simulation runs, and the report that sums them up.
//!
//! The statistics are the last line of a run's trace, so they are also compared when a seed runs twice.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;
use std::time::Duration;

const STATS_PREFIX: &str = "stats: ";
const FAULT_PREFIX: &str = "fault: ";

pub(crate) const RUNS_OF_3: &str = "runs of three replicas";
pub(crate) const RUNS_OF_5: &str = "runs of five replicas";
pub(crate) const SECONDS: &str = "simulated seconds";
pub(crate) const TERMS: &str = "terms with a leader";
pub(crate) const SUSPICIONS: &str = "leaders replaced by the failure detector";
pub(crate) const WRITES: &str = "writes acknowledged";
pub(crate) const READS: &str = "reads checked";
pub(crate) const ETCD_CALLS: &str = "etcd calls checked";
pub(crate) const UNANSWERED: &str = "calls without a response";
pub(crate) const RERUNS: &str = "seeds that ran twice and left the same trace";
pub(crate) const SEARCHES: &str = "linearizability searches";
pub(crate) const UNDECIDED: &str = "undecided linearizability searches";

/// At most one in this many searches may be undecided, because such a search checks nothing.
const UNDECIDED_ONE_IN: u64 = 100;

/// The order of the report's rows.
const ROWS: [&str; 12] = [
    RUNS_OF_3, RUNS_OF_5, SECONDS, TERMS, SUSPICIONS, WRITES, READS, ETCD_CALLS, SEARCHES, UNDECIDED,
    UNANSWERED, RERUNS,
];

/// Named counters of one or more runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Stats(BTreeMap<String, u64>);

impl Stats {
    pub(crate) fn count(&mut self, what: &str, times: u64) {
        *self.0.entry(what.to_owned()).or_default() += times;
    }

    pub(crate) fn count_fault(&mut self, what: &str, times: u64) {
        self.count(&format!("{FAULT_PREFIX}{what}"), times);
    }

    pub(crate) fn count_search(&mut self, is_undecided: bool) {
        self.count(SEARCHES, 1);
        self.count(UNDECIDED, is_undecided.into());
    }

    pub(crate) fn has_too_many_undecided(&self) -> bool {
        self.get(UNDECIDED) > self.get(SEARCHES) / UNDECIDED_ONE_IN
    }

    pub(crate) fn add(&mut self, other: &Self) {
        other.0.iter().for_each(|(what, times)| self.count(what, *times));
    }

    pub(crate) fn get(&self, what: &str) -> u64 {
        self.0.get(what).copied().unwrap_or_default()
    }

    fn faults(&self) -> impl Iterator<Item = (&str, u64)> {
        let all = self.0.iter();
        all.filter_map(|(what, times)| Some((what.strip_prefix(FAULT_PREFIX)?, *times)))
    }

    pub(crate) fn total_faults(&self) -> u64 {
        self.faults().map(|(_, times)| times).sum()
    }

    pub(crate) fn line(&self) -> String {
        let parts: Vec<String> = self
            .0
            .iter()
            .map(|(what, times)| format!("{what} = {times}"))
            .collect();
        format!("{STATS_PREFIX}{}\n", parts.join("; "))
    }

    /// Parses the last line of a run's output. The result is empty if the run was cut short.
    pub(crate) fn read(output: &str) -> Self {
        let line = output
            .lines()
            .last()
            .and_then(|line| line.strip_prefix(STATS_PREFIX));
        let parts = line.into_iter().flat_map(|line| line.split("; "));
        let parts = parts.filter_map(|part| part.rsplit_once(" = "));
        Self(
            parts
                .filter_map(|(what, times)| Some((what.to_owned(), times.parse().ok()?)))
                .collect(),
        )
    }

    /// Formats the report as Markdown.
    pub(crate) fn page(&self, seeds: &Range<u64>, failed: &[u64], took: Duration, command: &str) -> String {
        let summary = match failed {
            [] if self.has_too_many_undecided() => "**Too many searches were undecided.**".to_owned(),
            [] => "Every seed passed.".to_owned(),
            failed => format!("**These seeds failed: {failed:?}.**"),
        };
        let hours = self.get(SECONDS) as f64 / 3_600.0;
        let mut page = format!("# {hours:.1} simulated hours\n\n{summary}\n\n| | |\n|---|---:|\n");
        let seeds = ("seeds", seeds.end.saturating_sub(seeds.start));
        let faults = ("faults", self.total_faults());
        let rows = ROWS.iter().map(|row| (*row, self.get(row)));
        for (what, times) in [seeds].into_iter().chain(rows).chain([faults]) {
            _ = writeln!(page, "| {what} | {times} |");
        }
        page += "\n| fault | times |\n|---|---:|\n";
        for (what, times) in self.faults() {
            _ = writeln!(page, "| {what} | {times} |");
        }
        let minutes = took.as_secs_f64() / 60.0;
        _ = writeln!(
            page,
            "\n`{command}`, {minutes:.0} minutes. Whether such runs would find a bug: [sabotage.md](sabotage.md)."
        );
        page
    }
}

/// Returns whether one undecided search is too many among 99, but not among 100.
pub(crate) fn limits_undecided_searches() -> bool {
    let fails = |searches| {
        let mut stats = Stats::default();
        (0..searches).for_each(|search| stats.count_search(search == 0));
        stats.has_too_many_undecided()
    };
    fails(99) && !fails(100)
}

/// Returns whether statistics survive formatting and parsing.
pub(crate) fn passes_self_test() -> bool {
    let mut stats = Stats::default();
    stats.count(WRITES, 7);
    stats.count_fault("name with = sign", 2);
    let output = format!("a trace\n{}", stats.line());
    Stats::read(&output) == stats && Stats::read("a trace").0.is_empty() && stats.total_faults() == 2
}
