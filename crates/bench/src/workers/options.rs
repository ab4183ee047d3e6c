//! Options of the workers benchmark.

use std::path::PathBuf;

use quorate_types::limits::{COLLECTIONS_MAX, SEGMENTS_PER_COMMAND_MAX};

use crate::error::BenchError;
use crate::worker_pool::open_files_max;

const WORKERS_MAX: usize = 10_000;

/// The options of the workers benchmark.
#[derive(Debug, Clone)]
pub struct WorkerOptions {
    /// The `quorate` binary that replicas and workers run.
    pub program: PathBuf,
    /// The number of replicas: three or five.
    pub replicas: usize,
    /// How many collections.
    pub collections: u64,
    /// The total number of segments in all collections.
    pub segments: u64,
    /// How many workers of all kinds.
    pub workers: usize,
    /// How many of them are query nodes.
    pub query_nodes: usize,
    /// How many times the leader is killed before the cluster is populated, and again afterwards.
    pub rounds: u32,
    /// The commit that the replicas were built from, recorded in the report.
    pub commit: String,
}

impl WorkerOptions {
    pub(super) fn check(&self) -> Result<(), BenchError> {
        let reject = |what: String| Err(BenchError::Usage(what));
        let Self {
            replicas,
            collections,
            segments,
            workers,
            query_nodes,
            ..
        } = *self;
        if ![3, 5].contains(&replicas) {
            return reject(format!("--replicas is {replicas}; a failover needs 3 or 5"));
        }
        // Half of the limit, because each failover round creates further collections.
        let limit = COLLECTIONS_MAX as u64 / 2;
        if !(1..=limit).contains(&collections) {
            return reject(format!("--collections is {collections}; use 1 to {limit}"));
        }
        let limit = collections * SEGMENTS_PER_COMMAND_MAX as u64;
        if !(collections..=limit).contains(&segments) {
            return reject(format!(
                "--segments is {segments}; with {collections} collections, use {collections} to {limit}"
            ));
        }
        if !(2..=WORKERS_MAX).contains(&query_nodes) {
            return reject(format!(
                "--query-nodes is {query_nodes}; use 2 to {WORKERS_MAX}, because one is killed"
            ));
        }
        if !(query_nodes + 2..=WORKERS_MAX).contains(&workers) {
            return reject(format!(
                "--workers is {workers}; use {} to {WORKERS_MAX}, to allow for a data node and an index \
                 node",
                query_nodes + 2
            ));
        }
        if self.rounds == 0 {
            return reject("--rounds is 0; use at least 1".to_owned());
        }
        if open_files_max() < 2 * workers {
            return reject(format!(
                "--workers is {workers}, but this user's processes may open only {} files; raise that \
                 limit (`ulimit -Hn`, as root) or use fewer workers",
                open_files_max()
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn options() -> WorkerOptions {
        WorkerOptions {
            program: "quorate".into(),
            replicas: 3,
            collections: 10,
            segments: 1_000,
            workers: 12,
            query_nodes: 4,
            rounds: 2,
            commit: "abc".to_owned(),
        }
    }

    #[test]
    fn invalid_options_are_rejected() {
        let cases: [(&str, fn(&mut WorkerOptions)); 8] = [
            ("--replicas", |options| options.replicas = 1),
            ("--collections", |options| options.collections = 0),
            ("--segments", |options| options.segments = 9),
            ("--segments", |options| options.segments = 10 * 256 + 1),
            ("--query-nodes", |options| options.query_nodes = 1),
            ("--workers", |options| options.workers = 5),
            ("--workers", |options| options.workers = 100_000),
            ("--rounds", |options| options.rounds = 0),
        ];
        assert!(options().check().is_ok());
        for (flag, change) in cases {
            let mut options = options();
            change(&mut options);
            let error = options.check().expect_err(flag).to_string();
            assert!(error.contains(flag), "{flag}: {error}");
        }
    }
}
