//! Counts needless elections: no member fails, while clients write as fast as they can.
//!
//! The systems run at the same time, so a stall of the machine hits both. etcd has an election timeout of
//! 50 ms, and Quorate's replicas inherit the `QUORATE_*` variables.

use std::path::Path;
use std::time::Duration;

use futures_util::future::try_join_all;
use quorate_bench::BenchError;
use quorate_bench::parts::{EtcdTiming, text_table};
use serde_json::{Value, json};

use crate::load::Fixture;
use crate::options::Options;
use crate::plan::{Op, SystemKind, Workload};
use crate::system::System;

const WORKLOAD: Workload = Workload {
    op: Op::Put,
    clients: 256,
};

/// What one system did in all rounds.
#[derive(Debug)]
pub(crate) struct Count {
    kind: SystemKind,
    rounds: u32,
    /// How far the term rose.
    elections: u64,
    puts: usize,
    failed: u64,
}

pub(crate) async fn run(options: &Options, directory: &Path) -> Result<Vec<Count>, BenchError> {
    let mut systems = Vec::new();
    for kind in options.systems() {
        systems.push(
            System::start_with_timing(kind, options.program(kind)?, directory, EtcdTiming::Fast).await?,
        );
    }
    let counts = try_join_all(systems.iter().map(|system| count(options, system))).await;
    for system in systems {
        system.stop().await;
    }
    counts
}

async fn count(options: &Options, system: &System) -> Result<Count, BenchError> {
    let first_term = system.stable_term().await?;
    let (mut puts, mut failed) = (0, 0);
    let (fixture, duration) = (Fixture::without_keys(), Duration::from_secs_f64(options.seconds));
    for _ in 0..options.rounds {
        // The compaction keeps the history below the quota. An election can fail it, like a put.
        let (compacted, measured) =
            tokio::join!(system.compact(false), fixture.measure(system, WORKLOAD, duration));
        let results = measured?.results;
        puts += results.samples.len();
        failed += results.failed + u64::from(compacted.is_err());
    }
    Ok(Count {
        kind: system.kind,
        rounds: options.rounds,
        elections: system.stable_term().await? - first_term,
        puts,
        failed,
    })
}

pub(crate) fn table(counts: &[Count]) -> String {
    let row = |count: &Count| {
        vec![
            count.kind.name().to_owned(),
            count.elections.to_string(),
            count.puts.to_string(),
            count.failed.to_string(),
        ]
    };
    let rows: Vec<Vec<String>> = counts.iter().map(row).collect();
    text_table(
        &["system", "elections", "puts", "failed"].map(str::to_owned),
        &rows,
    )
}

pub(crate) fn json_rows(counts: &[Count], setting: &Value) -> Vec<Value> {
    let row = |count: &Count| {
        json!({
            "op": "elections",
            "system": count.kind.name(),
            "clients": WORKLOAD.clients,
            "rounds": count.rounds,
            "elections": count.elections,
            "puts": count.puts,
            "failed": count.failed,
            "setting": setting,
        })
    };
    counts.iter().map(row).collect()
}
