//! Options of the failover benchmark.

use std::path::PathBuf;

use quorate_types::limits::{COLLECTIONS_MAX, GENERAL_CAPACITY_MAX};

use crate::error::BenchError;
use crate::fault::LeaderFault;
use crate::quorate::ROUND_CAPACITY;

/// The options of the failover benchmark.
#[derive(Debug, Clone)]
pub struct FailoverOptions {
    /// The `quorate` binary that the replicas run.
    pub program: PathBuf,
    /// The number of replicas: three or five.
    pub replicas: usize,
    /// Rounds of each fault.
    pub rounds: u32,
    /// The faults to inject. Their rounds alternate, so that a slow period of the machine affects all of
    /// them.
    pub faults: Vec<LeaderFault>,
    /// The replicas' timeouts: `lan`, `zone` or `region`; `None` leaves the default.
    pub profile: Option<String>,
    /// Whether the cluster has no secret, so that it needs neither logins nor TLS.
    pub is_open: bool,
    /// The directory for data and logs, which is kept afterwards. `None` uses a temporary directory.
    pub directory: Option<PathBuf>,
    /// Objects to create in the catalog before the first round: half collections, half partitions.
    pub objects: u64,
    /// Megabytes of filler data to create before the first round, to make the state large.
    pub ballast_mb: u64,
    /// The time between two writes, which is also the precision of an outage.
    pub write_interval_ms: u64,
    /// An etcd binary to run the same faults against.
    pub compare_etcd: Option<PathBuf>,
    /// Also measure how long a replica takes from its start until it is ready.
    pub restart_time: bool,
    /// The commit that the replicas were built from, recorded in the report.
    pub commit: String,
}

/// The most objects that still leave catalog capacity for the collections that each round creates.
const OBJECTS_MAX: u64 = {
    let capacity = GENERAL_CAPACITY_MAX - ROUND_CAPACITY;
    let collections = COLLECTIONS_MAX as u64 - ROUND_CAPACITY;
    2 * if capacity < collections {
        capacity
    } else {
        collections
    }
};
/// Three replicas with this much filler data (ballast) fit on a machine of reasonable size.
const BALLAST_MB_MAX: u64 = 16_384;
const ROUNDS_MAX: u32 = 100_000;

impl FailoverOptions {
    /// Validates the options. The error names the flag and its valid values.
    pub fn check(&self) -> Result<(), BenchError> {
        let reject = |what: String| Err(BenchError::Usage(what));
        if ![3, 5].contains(&self.replicas) {
            return reject(format!(
                "--replicas is {}; a failover needs 3 or 5",
                self.replicas
            ));
        }
        if !(1..=ROUNDS_MAX).contains(&self.rounds) {
            return reject(format!("--rounds is {}; use 1 to {ROUNDS_MAX}", self.rounds));
        }
        if !(1..=1_000).contains(&self.write_interval_ms) {
            return reject(format!(
                "--write-interval-ms is {}; use 1 to 1000",
                self.write_interval_ms
            ));
        }
        if self.faults.is_empty() && !self.restart_time {
            return reject(
                "there is no fault to measure; name one with --fault, or use --restart-time".to_owned(),
            );
        }
        if self.objects > OBJECTS_MAX {
            return reject(format!(
                "--objects is {}; use at most {OBJECTS_MAX}",
                self.objects
            ));
        }
        if self.ballast_mb > BALLAST_MB_MAX {
            return reject(format!(
                "--ballast-mb is {}; use at most {BALLAST_MB_MAX}",
                self.ballast_mb
            ));
        }
        match &self.compare_etcd {
            Some(path) if !path.is_file() => reject(format!(
                "--compare-etcd {} is not a file; give the path of an etcd binary",
                path.display()
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_options_are_rejected() {
        let good = FailoverOptions {
            program: "quorate".into(),
            replicas: 3,
            rounds: 1,
            faults: vec![LeaderFault::Sigkill],
            profile: None,
            is_open: false,
            directory: None,
            objects: 100_000,
            ballast_mb: 0,
            write_interval_ms: 1,
            compare_etcd: None,
            restart_time: false,
            commit: "unknown".to_owned(),
        };
        assert!(good.check().is_ok());
        let cases: [(&str, fn(&mut FailoverOptions)); 6] = [
            ("--replicas", |options| options.replicas = 4),
            ("--rounds", |options| options.rounds = 0),
            ("--fault", |options| options.faults.clear()),
            ("--objects", |options| options.objects = 140_000),
            ("--ballast-mb", |options| options.ballast_mb = 1 << 20),
            ("--compare-etcd", |options| {
                options.compare_etcd = Some("/no/such/etcd".into())
            }),
        ];
        for (flag, change) in cases {
            let mut options = good.clone();
            change(&mut options);
            let error = options.check().expect_err(flag).to_string();
            assert!(error.contains(flag), "{flag}: {error}");
        }
        let only_restarts = FailoverOptions {
            faults: Vec::new(),
            restart_time: true,
            ..good
        };
        assert!(only_restarts.check().is_ok());
    }
}
