//! The results of a soak run: progress lines, and a Markdown report at the end.
//!
//! A run that did too little fails, even if it found nothing.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use crate::schedule::FaultKind;

/// The minimum number of successful calls through each API in each round of faults.
const CALLS_MIN: u64 = 200;
/// At most one in this many key histories may be undecided (too complex for the linearizability search).
const UNDECIDED_ONE_IN: u64 = 100;
const LISTED_ITEMS_MAX: usize = 20;

/// The counts of a run, and the violations that it found.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) seed: u64,
    /// The command that reproduces the run.
    pub(crate) command: String,
    pub(crate) elapsed: Duration,
    pub(crate) rounds: u64,
    /// The number of clusters of each size.
    pub(crate) clusters: BTreeMap<usize, u64>,
    pub(crate) faults: BTreeMap<FaultKind, u64>,
    /// The kinds of fault that this machine cannot inject, with the reasons.
    pub(crate) skipped_faults: Vec<String>,
    pub(crate) checked: CheckCounts,
    pub(crate) violations: Vec<String>,
}

#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct CheckCounts {
    /// Writes through the coordinator API.
    pub(crate) writes: u64,
    pub(crate) reads: u64,
    pub(crate) timestamps: u64,
    pub(crate) channel_assignments: u64,
    pub(crate) etcd_calls: u64,
    pub(crate) watches: u64,
    pub(crate) events: u64,
    /// Leases that had a key attached.
    pub(crate) leases: u64,
    /// Calls through either API whose outcome is unknown.
    pub(crate) unknown: u64,
    /// Single-key histories that were checked for linearizability.
    pub(crate) keys_checked: u64,
    pub(crate) undecided: u64,
}

impl CheckCounts {
    pub(crate) fn add(&mut self, other: Self) {
        self.writes += other.writes;
        self.reads += other.reads;
        self.timestamps += other.timestamps;
        self.channel_assignments += other.channel_assignments;
        self.etcd_calls += other.etcd_calls;
        self.watches += other.watches;
        self.events += other.events;
        self.leases += other.leases;
        self.unknown += other.unknown;
        self.keys_checked += other.keys_checked;
        self.undecided += other.undecided;
    }

    fn operations(&self) -> u64 {
        self.writes + self.reads + self.timestamps + self.etcd_calls
    }
}

impl Report {
    fn faults(&self) -> u64 {
        self.faults.values().sum()
    }

    /// Describes each way in which the run did too little to be meaningful.
    fn shortcomings(&self) -> Vec<String> {
        let mut shortcomings = Vec::new();
        if self.rounds == 0 {
            shortcomings.push("no round of faults was completed".to_owned());
        }
        for (what, done, minimum) in [
            ("faults", self.faults(), self.rounds * 6),
            ("writes", self.checked.writes, self.rounds * CALLS_MIN),
            ("reads", self.checked.reads, self.rounds * CALLS_MIN),
            (
                "batches of timestamps",
                self.checked.timestamps,
                self.rounds * CALLS_MIN,
            ),
            ("channels taken", self.checked.channel_assignments, self.rounds),
            ("leases", self.checked.leases, self.rounds),
            ("etcd calls", self.checked.etcd_calls, self.rounds * CALLS_MIN),
            ("events", self.checked.events, self.rounds * CALLS_MIN),
        ] {
            if done < minimum {
                shortcomings.push(format!(
                    "{done} {what} in {} rounds; the minimum is {minimum}",
                    self.rounds
                ));
            }
        }
        let undecided_max = self.checked.keys_checked / UNDECIDED_ONE_IN;
        if self.checked.undecided > undecided_max {
            shortcomings.push(format!(
                "{} of {} histories are undecided; the limit is {undecided_max}",
                self.checked.undecided, self.checked.keys_checked
            ));
        }
        shortcomings
    }

    pub(crate) fn passed(&self) -> bool {
        self.violations.is_empty() && self.shortcomings().is_empty()
    }

    pub(crate) fn progress_line(&self) -> String {
        format!(
            "{:>6.0} s: {} rounds, {} faults, {} operations checked, {} undecided, {} violations",
            self.elapsed.as_secs_f64(),
            self.rounds,
            self.faults(),
            self.checked.operations(),
            self.checked.undecided,
            self.violations.len()
        )
    }

    pub(crate) fn markdown(&self) -> String {
        let checked = &self.checked;
        let clusters = self.clusters.iter();
        let clusters: Vec<String> = clusters
            .map(|(size, count)| format!("{count} of {size} replicas"))
            .collect();
        let summary = if self.passed() {
            "Nothing was lost, duplicated, invented or read stale, and the replicas agree."
        } else {
            "**It failed.**"
        };
        let mut page = format!(
            "# {} minutes of faults\n\n{summary}\n\n",
            self.elapsed.as_secs() / 60
        );
        let rows = [
            ("lasted", format!("{} s", self.elapsed.as_secs())),
            ("clusters of real processes", clusters.join(", ")),
            (
                "rounds of faults, each healed and checked",
                self.rounds.to_string(),
            ),
            ("faults", self.faults().to_string()),
            ("operations checked", checked.operations().to_string()),
            (
                "- writes, reads, batches of timestamps",
                format!("{}, {}, {}", checked.writes, checked.reads, checked.timestamps),
            ),
            ("- calls through etcd's API", checked.etcd_calls.to_string()),
            (
                "channels taken by data nodes, never two at a time",
                checked.channel_assignments.to_string(),
            ),
            (
                "streams of watches, and their events",
                format!("{}, {}", checked.watches, checked.events),
            ),
            (
                "leases with a key, none of which expired early",
                checked.leases.to_string(),
            ),
            (
                "calls whose outcome the client never learned",
                checked.unknown.to_string(),
            ),
            (
                "single-key histories checked for linearizability",
                checked.keys_checked.to_string(),
            ),
            ("- of them undecided", checked.undecided.to_string()),
            ("violations", self.violations.len().to_string()),
        ];
        page += "| | |\n|---|---:|\n";
        for (what, value) in rows {
            let _ = writeln!(page, "| {what} | {value} |");
        }
        page += "\n| fault | times |\n|---|---:|\n";
        for (kind, times) in &self.faults {
            let _ = writeln!(page, "| {} | {times} |", kind.description());
        }
        let shortcomings = self.shortcomings();
        let lists = [
            ("Violations", &self.violations),
            ("Too little was done", &shortcomings),
            ("Not possible on this machine", &self.skipped_faults),
        ];
        for (title, list) in lists.into_iter().filter(|(_, list)| !list.is_empty()) {
            let _ = writeln!(page, "\n## {title}\n");
            for line in list.iter().take(LISTED_ITEMS_MAX) {
                let _ = writeln!(page, "- {line}");
            }
            if list.len() > LISTED_ITEMS_MAX {
                let _ = writeln!(page, "- and {} more", list.len() - LISTED_ITEMS_MAX);
            }
        }
        let _ = writeln!(
            page,
            "\nTo repeat the faults of seed {}: `{}`",
            self.seed, self.command
        );
        page
    }
}

/// Tests that a run which did too little fails.
pub(crate) fn self_test() {
    let good = Report {
        rounds: 2,
        faults: BTreeMap::from([(FaultKind::Kill, 12)]),
        checked: CheckCounts {
            writes: 400,
            reads: 400,
            timestamps: 400,
            channel_assignments: 2,
            leases: 2,
            etcd_calls: 400,
            events: 400,
            ..CheckCounts::default()
        },
        ..Report::default()
    };
    assert!(good.passed(), "{}", good.markdown());
    let cases: [(&str, fn(&mut Report)); 8] = [
        ("nothing was done", |report| *report = Report::default()),
        ("too few faults", |report| {
            report.faults = BTreeMap::from([(FaultKind::Kill, 11)])
        }),
        ("too few writes", |report| report.checked.writes -= 1),
        ("too few events", |report| report.checked.events -= 1),
        ("too few reads", |report| report.checked.reads -= 1),
        ("too few leases", |report| report.checked.leases -= 1),
        ("too many undecided histories", |report| {
            (report.checked.keys_checked, report.checked.undecided) = (99, 1)
        }),
        ("a violation", |report| {
            report.violations.push("it lost a write".to_owned())
        }),
    ];
    for (name, change) in cases {
        let mut report = Report {
            faults: good.faults.clone(),
            violations: Vec::new(),
            skipped_faults: Vec::new(),
            clusters: BTreeMap::new(),
            command: String::new(),
            ..good
        };
        change(&mut report);
        assert!(!report.passed(), "{name}");
        assert!(report.markdown().contains("**It failed.**"), "{name}");
    }
}
