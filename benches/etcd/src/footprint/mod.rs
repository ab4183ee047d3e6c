//! Measures the memory and processor use of an empty cluster, its memory once it holds many keys, and how
//! long a killed follower then takes to restart.
//!
//! Each data set gets its own clusters. Before each reading of memory, the cluster is left idle for `--seconds`.

mod data_set;
mod report;

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::etcdserverpb::RangeRequest;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_bench::BenchError;
use tokio::time::{Instant, sleep, timeout};

use crate::cpu;
use crate::fill::fill;
use crate::new_clusters::measure_rounds;
use crate::options::Options;
use crate::proc_status::resident_bytes;
use crate::system::{MEMBERS, System, channel};
use data_set::DataSet;
pub(crate) use report::{Round, json_rows, table};

const RESTART_TIMEOUT: Duration = Duration::from_secs(120);
const READ_RETRY_INTERVAL: Duration = Duration::from_millis(5);

pub(crate) async fn run(
    options: &Options,
    directory: &Path,
    versions: usize,
    rounds: &mut Vec<Round>,
) -> Result<(), BenchError> {
    let idle_time = Duration::from_secs_f64(options.seconds);
    for data in DataSet::all(versions) {
        let measure = async |system: &System| measure(system, data, idle_time).await;
        measure_rounds(options, directory, "footprint", rounds, measure).await?;
    }
    Ok(())
}

async fn measure(system: &System, data: DataSet, idle_time: Duration) -> Result<Round, BenchError> {
    sleep(idle_time).await;
    let empty_cpu_percent = cpu::percent_of_core(&system.pids(), idle_time).await;
    let empty_mb = resident_mb(system)?.into_iter().fold(0.0, f64::max);

    for version in 1..=data.versions_per_key {
        fill(system, data.keys, key, data.value(version)).await?;
    }
    system.wait_until_stable().await?;
    sleep(idle_time).await;
    let filled_mb = resident_mb(system)?.into_iter().fold(0.0, f64::max);

    let follower = (system.wait_until_stable().await? + 1) % MEMBERS;
    system.kill(follower)?;
    system.restart(follower).await?;
    let last_value = data.value(data.versions_per_key);
    let started = Instant::now();
    wait_until_readable(&system.addresses()[follower], key(data.keys - 1), last_value).await?;
    let restart_ms = started.elapsed().as_secs_f64() * 1e3;
    sleep(idle_time).await;
    Ok(Round {
        kind: system.kind,
        data,
        empty_mb,
        empty_cpu_percent,
        filled_mb,
        restart_ms,
        restarted_mb: resident_mb(system)?[follower],
    })
}

/// A key of 12 bytes.
fn key(number: usize) -> Bytes {
    format!("key/{number:08}").into()
}

/// The resident memory of each member.
fn resident_mb(system: &System) -> Result<[f64; MEMBERS], BenchError> {
    let bytes = system.pids().into_iter().filter_map(resident_bytes);
    let megabytes: Vec<f64> = bytes.map(|bytes| bytes as f64 / 1e6).collect();
    megabytes
        .try_into()
        .map_err(|_| BenchError::Internal("a member has exited".to_owned()))
}

/// Repeats a linearizable read of `key` until the member responds, and checks the value.
async fn wait_until_readable(address: &str, key: Bytes, value: Bytes) -> Result<(), BenchError> {
    let mut client = KvClient::new(channel(address)?);
    let request = RangeRequest {
        key,
        ..RangeRequest::default()
    };
    let mut last_error = "no response".to_owned();
    let attempts = async {
        loop {
            match client.range(request.clone()).await {
                Ok(response) => return response.into_inner().kvs,
                Err(status) => last_error = status.to_string(),
            }
            sleep(READ_RETRY_INTERVAL).await;
        }
    };
    match timeout(RESTART_TIMEOUT, attempts).await {
        Ok(found) if found.first().is_some_and(|found| found.value == value) => Ok(()),
        Ok(_) => Err(BenchError::Etcd(
            "the restarted follower lacks the last key's value".to_owned(),
        )),
        Err(_) => Err(BenchError::not_ready(
            "the restarted follower",
            RESTART_TIMEOUT,
            last_error,
        )),
    }
}
