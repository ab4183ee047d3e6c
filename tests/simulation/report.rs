//! What runs did, added up, and the page that says so.
//!
//! Promises: a run says what it did in one line at the end of its trace, so that two runs of one seed are compared in that, too.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;
use std::time::Duration;

/// Begins the line in which a run says what it did.
const DID: &str = "did: ";
/// Begins the names of faults.
const FAULT: &str = "fault: ";

pub(crate) const RUNS_OF_3: &str = "runs of three replicas";
pub(crate) const RUNS_OF_5: &str = "runs of five replicas";
pub(crate) const SECONDS: &str = "simulated seconds";
pub(crate) const TERMS: &str = "terms with a leader";
pub(crate) const SUSPICIONS: &str = "leaders replaced by the failure detector";
pub(crate) const WRITES: &str = "writes acknowledged";
pub(crate) const READS: &str = "reads checked";
pub(crate) const CALLS: &str = "calls through etcd's API judged";
pub(crate) const UNKNOWN: &str = "calls without an answer";
pub(crate) const TWICE: &str = "seeds that ran twice and left the same trace";

/// The order of the page.
const ROWS: [&str; 10] = [
    RUNS_OF_3, RUNS_OF_5, SECONDS, TERMS, SUSPICIONS, WRITES, READS, CALLS, UNKNOWN, TWICE,
];

/// How much of what was done, by one run or by many.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Done(BTreeMap<String, u64>);

impl Done {
    pub(crate) fn count(&mut self, what: &str, times: u64) {
        *self.0.entry(what.to_owned()).or_default() += times;
    }

    pub(crate) fn count_fault(&mut self, what: &str, times: u64) {
        self.count(&format!("{FAULT}{what}"), times);
    }

    pub(crate) fn add(&mut self, other: &Self) {
        other.0.iter().for_each(|(what, times)| self.count(what, *times));
    }

    pub(crate) fn of(&self, what: &str) -> u64 {
        self.0.get(what).copied().unwrap_or_default()
    }

    fn faults(&self) -> impl Iterator<Item = (&str, u64)> {
        let all = self.0.iter();
        all.filter_map(|(what, times)| Some((what.strip_prefix(FAULT)?, *times)))
    }

    pub(crate) fn faults_in_all(&self) -> u64 {
        self.faults().map(|(_, times)| times).sum()
    }

    /// The line.
    pub(crate) fn line(&self) -> String {
        let parts: Vec<String> = self
            .0
            .iter()
            .map(|(what, times)| format!("{what} = {times}"))
            .collect();
        format!("{DID}{}\n", parts.join("; "))
    }

    /// What the last line of a run's output says; nothing if the run broke off.
    pub(crate) fn read(output: &str) -> Self {
        let line = output.lines().last().and_then(|line| line.strip_prefix(DID));
        let parts = line.into_iter().flat_map(|line| line.split("; "));
        let parts = parts.filter_map(|part| part.rsplit_once(" = "));
        Self(
            parts
                .filter_map(|(what, times)| Some((what.to_owned(), times.parse().ok()?)))
                .collect(),
        )
    }

    /// The page.
    pub(crate) fn page(&self, seeds: &Range<u64>, failed: &[u64], took: Duration, command: &str) -> String {
        let verdict = match failed {
            [] => "No seed found anything.".to_owned(),
            failed => format!("**These seeds found something: {failed:?}.**"),
        };
        let hours = self.of(SECONDS) as f64 / 3_600.0;
        let mut page = format!("# {hours:.1} simulated hours\n\n{verdict}\n\n| | |\n|---|---:|\n");
        let seeds = ("seeds", seeds.end.saturating_sub(seeds.start));
        let faults = ("faults", self.faults_in_all());
        let rows = ROWS.iter().map(|row| (*row, self.of(row)));
        for (what, times) in [seeds].into_iter().chain(rows).chain([faults]) {
            // A string takes everything.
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

/// Whether what is written is read again.
pub(crate) fn is_right() -> bool {
    let mut done = Done::default();
    done.count(WRITES, 7);
    done.count_fault("a disk = gone", 2);
    let output = format!("a trace\n{}", done.line());
    Done::read(&output) == done && Done::read("a trace").0.is_empty() && done.faults_in_all() == 2
}
