//! What the status and the metrics report about damaged files.

use std::path::PathBuf;

use super::metrics::Gauge;

#[derive(Debug, Default)]
pub(crate) struct DamageStatus {
    /// The replica has not started Raft, because its directory is damaged or outdated.
    pub(crate) is_waiting: bool,
    /// What the background check has found, until it is repaired.
    pub(crate) finding: Option<String>,
    /// The subdirectories with the files that this replica had before it rejoined.
    pub(crate) kept: Vec<PathBuf>,
    repairs: u32,
    last_repaired: Option<String>,
}

impl DamageStatus {
    pub(crate) fn record_repair(&mut self, what: String) {
        self.repairs += 1;
        self.last_repaired = Some(what);
    }

    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let finding = self.finding.iter().map(|what| {
            format!("{what}; this replica is rewriting its data from memory, so keep it running")
        });
        let repaired = self.last_repaired.iter().map(|what| {
            format!("this replica has repaired its data directory; if files were damaged, check its disk. The cause was: {what}")
        });
        let kept = self.kept.iter().map(|path| {
            format!("this replica has rejoined by itself, and its earlier files are in {}; move them out of the data directory", path.display())
        });
        finding.chain(repaired).chain(kept)
    }

    pub(crate) fn gauges(&self, has_lost_directory: bool) -> [Gauge; 3] {
        [
            Gauge::single(
                "storage_damaged",
                "1 while the data directory is known to be damaged or outdated",
                f64::from(has_lost_directory || self.is_waiting || self.finding.is_some()),
            ),
            Gauge::single(
                "storage_repairs",
                "Number of repairs of the data directory since the replica started",
                f64::from(self.repairs),
            ),
            Gauge::single(
                "storage_set_aside",
                "Number of before-repair-* subdirectories in the data directory",
                self.kept.len() as f64,
            ),
        ]
    }
}
