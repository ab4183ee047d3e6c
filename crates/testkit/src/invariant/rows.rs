//! Checks that the rows reported by data nodes are counted exactly once, despite retries and stale senders.
//!
//! Binlogs are tracked by id. A binlog produced by compaction stands for the binlogs that it replaces.

use std::collections::BTreeMap;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// The report was sent, and may have been accepted.
    Unknown,
    Accepted,
    /// The report was sent under a stale epoch, and must be rejected.
    Fenced,
}

/// The binlogs that were reported.
#[derive(Debug, Clone, Default)]
pub struct ReportedRows {
    binlogs: BTreeMap<u64, (u64, Outcome)>,
    /// The inputs of each binlog that a compaction produced.
    merged: BTreeMap<u64, Vec<u64>>,
}

impl ReportedRows {
    /// Records that a binlog with `rows` rows is about to be reported.
    pub fn reported(&mut self, binlog: u64, rows: u64) {
        self.binlogs.entry(binlog).or_insert((rows, Outcome::Unknown));
    }

    /// Records that the cluster accepted the report.
    pub fn accepted(&mut self, binlog: u64) {
        if let Some((_, outcome)) = self.binlogs.get_mut(&binlog) {
            *outcome = Outcome::Accepted;
        }
    }

    /// Records that a binlog is about to be reported under a stale epoch.
    pub fn reported_with_stale_epoch(&mut self, binlog: u64) {
        self.binlogs.insert(binlog, (0, Outcome::Fenced));
    }

    /// Records that a compaction is about to replace `inputs` with `binlog`.
    pub fn merged(&mut self, binlog: u64, inputs: Vec<u64>) {
        self.merged.insert(binlog, inputs);
    }

    /// Returns the number of binlogs whose reports are known to be accepted.
    #[must_use]
    pub fn count(&self) -> usize {
        let counts = |(_, outcome): &&(u64, Outcome)| *outcome == Outcome::Accepted;
        self.binlogs.values().filter(counts).count()
    }

    /// Checks the cluster's complete list of binlog ids and row counts, and returns the violations.
    #[must_use]
    pub fn check(&self, listed: &[(u64, u64)]) -> Vec<String> {
        let mut violations = Vec::new();
        let mut seen = BTreeMap::<u64, u32>::new();
        for (binlog, rows) in listed {
            let mut origins = Vec::new();
            self.collect_origins(*binlog, &mut origins);
            let known = origins.iter().filter_map(|origin| self.binlogs.get(origin));
            let want: u64 = known.map(|(rows, _)| rows).sum();
            if *rows != want {
                violations.push(format!("binlog {binlog} has {rows} rows; {want} were reported"));
            }
            for origin in origins {
                *seen.entry(origin).or_default() += 1;
            }
        }
        for (binlog, (_, outcome)) in &self.binlogs {
            let times = seen.remove(binlog).unwrap_or(0);
            let what = match (outcome, times) {
                (Outcome::Accepted, 0) => "was accepted, and is lost",
                (Outcome::Fenced, 1..) => "was accepted under an old epoch",
                (_, 2..) => "counts more than once",
                _ => continue,
            };
            violations.push(format!("binlog {binlog} {what}"));
        }
        violations.extend(
            seen.keys()
                .map(|binlog| format!("binlog {binlog} exists but was never reported")),
        );
        violations
    }

    /// Collects the reported binlogs that `binlog` stands for.
    fn collect_origins(&self, binlog: u64, found: &mut Vec<u64>) {
        match self.merged.get(&binlog) {
            Some(inputs) => inputs
                .iter()
                .for_each(|other| self.collect_origins(*other, found)),
            None => found.push(binlog),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_count_once() {
        let mut rows = ReportedRows::default();
        for binlog in 1..=4 {
            rows.reported(binlog, 10 * binlog);
        }
        (1..=3).for_each(|binlog| rows.accepted(binlog));
        rows.reported_with_stale_epoch(9);
        rows.merged(20, vec![1, 2]);
        rows.merged(21, vec![20, 3]);
        assert_eq!(rows.count(), 3);
        let cases: [(&str, &[(u64, u64)], &str); 9] = [
            ("as reported", &[(1, 10), (2, 20), (3, 30)], ""),
            ("unconfirmed report", &[(1, 10), (2, 20), (3, 30), (4, 40)], ""),
            ("compacted", &[(20, 30), (3, 30)], ""),
            ("compacted twice", &[(21, 60)], ""),
            (
                "a lost binlog",
                &[(1, 10), (2, 20)],
                "binlog 3 was accepted, and is lost",
            ),
            (
                "a binlog is listed beside its compaction output",
                &[(1, 10), (21, 60)],
                "binlog 1 counts more than once",
            ),
            (
                "a wrong row count",
                &[(20, 31), (3, 30)],
                "binlog 20 has 31 rows; 30 were reported",
            ),
            (
                "a report under a stale epoch",
                &[(21, 60), (9, 0)],
                "binlog 9 was accepted under an old epoch",
            ),
            (
                "an unreported binlog",
                &[(21, 60), (8, 0)],
                "binlog 8 exists but was never reported",
            ),
        ];
        for (name, listed, want) in cases {
            assert_eq!(rows.check(listed).join("; "), want, "{name}");
        }
    }
}
