//! Measures how bulk operations delay a client that writes small keys (the writer). The operations are four
//! concurrent lists of all keys, a prefix delete, and a compaction.
//!
//! Each round starts and fills a new cluster, and the systems alternate. Bulk requests go to the leader. The
//! writer rotates through all members. It has its own thread, because the time spent decoding a list would
//! otherwise count as write latency.

mod report;
mod writer;

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::{CompactionRequest, DeleteRangeRequest, RangeRequest};
use quorate_bench::BenchError;
use quorate_bench::parts::peak_resident_bytes;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::fill::fill;
use crate::new_clusters::measure_rounds;
use crate::options::Options;
use crate::system::System;
use report::Step;
pub(crate) use report::{Round, json_rows, table};
use writer::Writer;

const PREFIX: Bytes = Bytes::from_static(b"bulk/");
const PREFIX_END: Bytes = Bytes::from_static(b"bulk0");
pub(crate) const VALUE_BYTES: usize = 100;
const VALUE: Bytes = Bytes::from_static(&[b'v'; VALUE_BYTES]);
const LIST_CLIENTS: usize = 4;
/// The writer continues for this long after each step.
const WRITER_EXTRA_TIME: Duration = Duration::from_millis(500);
/// Followers may free compacted history after the response. The compaction step lasts at least this long times
/// the number of keys, so that any delay from this cleanup is measured.
const CLEANUP_TIME_PER_KEY: Duration = Duration::from_micros(8);

pub(crate) async fn run(
    options: &Options,
    directory: &Path,
    rounds: &mut Vec<Round>,
) -> Result<(), BenchError> {
    for &keys in &options.bulk {
        let measure = async |system: &System| measure(system, keys).await;
        measure_rounds(options, directory, &format!("bulk-{keys}"), rounds, measure).await?;
    }
    Ok(())
}

async fn measure(system: &System, keys: usize) -> Result<Round, BenchError> {
    let client = async || {
        let leader = system.leader_channel().await?;
        Ok::<_, BenchError>(KvClient::new(leader).max_decoding_message_size(usize::MAX))
    };
    fill(system, keys, |number| format!("bulk/{number:011}").into(), VALUE).await?;
    let (term, _) = term_and_key_count(client().await?)
        .await
        .map_err(BenchError::etcd("count"))?;

    let mut list_calls = Vec::new();
    for _ in 0..LIST_CLIENTS {
        list_calls.push(list(client().await?, keys));
    }
    let lists = async { try_join_all(list_calls).await.map(drop) };
    let lists = measure_step(system, "list", Duration::ZERO, lists).await?;
    let delete = measure_step(system, "delete", Duration::ZERO, delete(client().await?)).await?;
    let cleanup = CLEANUP_TIME_PER_KEY.mul_f64(keys as f64);
    let compaction = measure_step(system, "compact", cleanup, compact(client().await?)).await?;

    let (last_term, keys_left) = term_and_key_count(client().await?)
        .await
        .map_err(BenchError::etcd("count"))?;
    if keys_left != 0 {
        return Err(BenchError::Internal(format!(
            "{keys_left} keys are left after the delete"
        )));
    }
    Ok(Round {
        kind: system.kind,
        keys,
        steps: [lists, delete, compaction],
        elections: last_term - term,
        peak_bytes: system
            .pids()
            .into_iter()
            .filter_map(peak_resident_bytes)
            .max()
            .unwrap_or(0),
    })
}

/// Runs `work` concurrently with the writer, which keeps running until `min_duration` has elapsed.
async fn measure_step(
    system: &System,
    name: &str,
    min_duration: Duration,
    work: impl Future<Output = Result<(), Status>>,
) -> Result<Step, BenchError> {
    let writer = Writer::start(system.addresses()).await;
    let began = Instant::now();
    let result = work.await;
    let took = began.elapsed();
    sleep_until(began + min_duration).await;
    sleep(WRITER_EXTRA_TIME).await;
    let longest_wait = writer.stop().await?;
    result.map_err(BenchError::etcd(name))?;
    Ok(Step { took, longest_wait })
}

fn whole_prefix() -> RangeRequest {
    RangeRequest {
        key: PREFIX,
        range_end: PREFIX_END,
        ..RangeRequest::default()
    }
}

async fn term_and_key_count(mut client: KvClient<Channel>) -> Result<(u64, i64), Status> {
    let request = RangeRequest {
        count_only: true,
        ..whole_prefix()
    };
    let response = client.range(request).await?.into_inner();
    Ok((response.header.unwrap_or_default().raft_term, response.count))
}

async fn list(mut client: KvClient<Channel>, keys: usize) -> Result<(), Status> {
    match client.range(whole_prefix()).await?.get_ref().kvs.len() {
        listed if listed == keys => Ok(()),
        listed => Err(Status::internal(format!("{listed} of {keys} keys were listed"))),
    }
}

async fn delete(mut client: KvClient<Channel>) -> Result<(), Status> {
    let request = DeleteRangeRequest {
        key: PREFIX,
        range_end: PREFIX_END,
        prev_kv: false,
    };
    match client.delete_range(request).await {
        // The server times out after 7 s, but still applies the delete. The round verifies that at its end.
        Err(status) if status.code() == Code::Unavailable => Ok(()),
        deleted => deleted.map(drop),
    }
}

async fn compact(mut client: KvClient<Channel>) -> Result<(), Status> {
    let request = RangeRequest {
        key: PREFIX,
        ..RangeRequest::default()
    };
    let header = client.range(request).await?.into_inner().header;
    let request = CompactionRequest {
        revision: header.unwrap_or_default().revision,
        physical: true,
    };
    client.compact(request).await.map(drop)
}
