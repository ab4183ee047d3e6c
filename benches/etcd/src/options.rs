//! The command-line options of the benchmark that compares Quorate with etcd.

use std::path::{Path, PathBuf};

use clap::Parser;
use quorate_bench::BenchError;

use crate::plan::{ORDINARY, OUTSIDE_MEAN, Op, SystemKind, TAKEOVER_READS, Workload, workloads};

/// Larger numbers of rounds or clients are assumed to be mistakes.
const ROUNDS_MAX: u32 = 10_000;
const CLIENTS_MAX: usize = 100_000;

/// Benchmarks the etcd API on three Quorate replicas and on three etcd members.
#[derive(Debug, Clone, Parser)]
#[command(name = "quorate-bench-etcd")]
pub(crate) struct Options {
    /// Path of an etcd binary; without it, only Quorate is measured.
    #[arg(long, value_name = "PATH")]
    pub(crate) etcd: Option<PathBuf>,
    /// Path of a quorate binary; without it, only etcd is measured.
    #[arg(long, value_name = "PATH")]
    pub(crate) quorate: Option<PathBuf>,
    /// Operations to measure: put, put-at-leader, put-at-follower, txn, get, get-serializable, read-txn, txn-32,
    /// put-64k, list, list-4, keepalive, watch.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "put,txn,get,get-serializable,keepalive,watch"
    )]
    pub(crate) ops: Vec<Op>,
    /// Instead of --ops, measure ordinary workloads with a general-purpose gRPC client: all of them, or rows
    /// such as put:1,get:4.
    #[arg(long, value_name = "OP:CLIENTS", value_delimiter = ',', num_args = 0.., conflicts_with_all = ["ops", "clients"])]
    pub(crate) ordinary: Option<Vec<Workload>>,
    /// Instead of --ops, count elections while both systems take puts at full speed for --rounds times
    /// --seconds; etcd gets an election timeout of 50 ms.
    #[arg(long, conflicts_with_all = ["ops", "clients", "ordinary", "bulk", "footprint"])]
    pub(crate) elections: bool,
    /// Instead of --ops, measure full lists, a prefix delete and a compaction of these numbers of keys,
    /// while a client writes small keys.
    #[arg(long, value_name = "KEYS", value_delimiter = ',', conflicts_with_all = ["ops", "clients", "ordinary"])]
    pub(crate) bulk: Vec<usize>,
    /// Instead of --ops, measure idle memory and CPU, then memory and a follower's restart with this number of
    /// keys (1000000 if omitted), and again with half as many keys of two versions each.
    #[arg(long, value_name = "KEYS", num_args = 0..=1, default_missing_value = "1000000", conflicts_with_all = ["ops", "clients", "ordinary", "bulk"])]
    pub(crate) footprint: Option<usize>,
    /// With --ordinary, send Quorate's load through one `quorate proxy`, which counts as a server.
    #[arg(long, requires_all = ["ordinary", "quorate"])]
    pub(crate) proxy: bool,
    /// Numbers of closed-loop clients; each client has one request in flight.
    #[arg(long, value_delimiter = ',', default_value = "1,64,1000")]
    pub(crate) clients: Vec<usize>,
    /// Numbers of watchers on one key, for `watch`.
    #[arg(long, value_delimiter = ',', default_value = "100,1000,10000")]
    pub(crate) watchers: Vec<usize>,
    /// Duration of each measurement, in seconds; for --footprint, also the idle time before each.
    #[arg(long, default_value_t = 5.0)]
    pub(crate) seconds: f64,
    /// Measurements per system for each result row.
    #[arg(long, default_value_t = 3)]
    pub(crate) rounds: u32,
    /// Append one JSON line for each result row to this file.
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// New directory in which to keep data and logs; put it on the disk that you want to measure.
    #[arg(long)]
    pub(crate) dir: Option<PathBuf>,
    /// Commit of the quorate binary, recorded with the results.
    #[arg(long, default_value = "unknown")]
    pub(crate) commit: String,
}

impl Options {
    pub(crate) fn check(&self) -> Result<(), BenchError> {
        let reject = |what: String| Err(BenchError::Usage(what));
        if self.systems().is_empty() {
            return reject("nothing to measure; give --etcd, --quorate or both".to_owned());
        }
        for (flag, path) in [("--etcd", &self.etcd), ("--quorate", &self.quorate)] {
            if let Some(path) = path.as_ref().filter(|path| !path.is_file()) {
                return reject(format!("{flag} {} is not a file", path.display()));
            }
        }
        if !(1..=ROUNDS_MAX).contains(&self.rounds) {
            return reject(format!("--rounds is {}; use 1 to {ROUNDS_MAX}", self.rounds));
        }
        if !(0.1..=3_600.0).contains(&self.seconds) {
            return reject(format!("--seconds is {}; use 0.1 to 3600", self.seconds));
        }
        if self.bulk.contains(&0) {
            return reject("--bulk has 0; give a number of keys".to_owned());
        }
        if self.footprint == Some(0) {
            return reject("--footprint is 0; give a number of keys".to_owned());
        }
        let rows = self.ordinary.iter().flatten();
        let ordinary: Vec<usize> = rows.map(|workload| workload.clients).collect();
        for (flag, counts) in [
            ("--clients", &self.clients),
            ("--watchers", &self.watchers),
            ("--ordinary", &ordinary),
        ] {
            if let Some(count) = counts.iter().find(|count| !(1..=CLIENTS_MAX).contains(*count)) {
                return reject(format!("{flag} has {count}; use 1 to {CLIENTS_MAX}"));
            }
        }
        Ok(())
    }

    /// The workloads to measure, in the order of the table.
    pub(crate) fn workloads(&self) -> Vec<Workload> {
        match &self.ordinary {
            None => workloads(&self.ops, &self.clients, &self.watchers),
            Some(rows) if rows.is_empty() => [&ORDINARY[..], &OUTSIDE_MEAN, &TAKEOVER_READS].concat(),
            Some(rows) => rows.clone(),
        }
    }

    pub(crate) fn program(&self, kind: SystemKind) -> Result<&Path, BenchError> {
        let program = match kind {
            SystemKind::Etcd => self.etcd.as_deref(),
            SystemKind::Quorate => self.quorate.as_deref(),
        };
        program.ok_or_else(|| BenchError::Internal("a system without a program".to_owned()))
    }

    /// The systems to measure, in the order of the tables.
    pub(crate) fn systems(&self) -> Vec<SystemKind> {
        let candidates = [
            (SystemKind::Etcd, self.etcd.is_some()),
            (SystemKind::Quorate, self.quorate.is_some()),
        ];
        candidates
            .into_iter()
            .filter_map(|(kind, is_given)| is_given.then_some(kind))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_options_are_rejected() {
        // A file that always exists.
        let file = std::env::current_exe().expect("a path").display().to_string();
        let cases: &[(&str, &[&str], Option<&str>)] = &[
            ("valid options", &["--quorate", &file], None),
            ("bare --ordinary", &["--ordinary", "--quorate", &file], None),
            (
                "a workload with zero clients",
                &["--quorate", &file, "--ordinary", "put:0"],
                Some("--ordinary"),
            ),
            ("no keys", &["--quorate", &file, "--bulk", "0"], Some("--bulk")),
            ("bare --footprint", &["--footprint", "--quorate", &file], None),
            (
                "empty footprint",
                &["--quorate", &file, "--footprint", "0"],
                Some("--footprint"),
            ),
            ("no system to measure", &[], Some("--etcd")),
            ("missing binary", &["--etcd", "/no/such/etcd"], Some("--etcd")),
            (
                "no rounds",
                &["--quorate", &file, "--rounds", "0"],
                Some("--rounds"),
            ),
            (
                "zero seconds",
                &["--quorate", &file, "--seconds", "0"],
                Some("--seconds"),
            ),
            (
                "no clients",
                &["--quorate", &file, "--clients", "1,0"],
                Some("--clients"),
            ),
            (
                "no watchers",
                &["--quorate", &file, "--watchers", "0"],
                Some("--watchers"),
            ),
        ];
        for (name, arguments, want) in cases {
            let arguments = std::iter::once(&"bench").chain(arguments.iter());
            let options = Options::try_parse_from(arguments).expect("parses");
            let got = options.check().err().map(|error| error.to_string());
            assert_eq!(got.is_some(), want.is_some(), "{name}: {got:?}");
            assert!(
                got.unwrap_or_default().contains(want.unwrap_or_default()),
                "{name}"
            );
        }
        assert!(Options::try_parse_from(["bench", "--ops", "put,steal"]).is_err());
    }
}
