//! Measures how bulk operations delay a client that writes small keys (the writer). The operations are four
//! concurrent lists of all keys, a prefix delete, and a compaction.
//!
//! Each round starts and fills a new cluster, and the systems alternate. Bulk requests go to the leader. The
//! writer rotates through all members. It has its own thread, because the time spent decoding a list would
//! otherwise count as its wait.

mod report;
mod writer;

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use quorate_bench::BenchError;
use quorate_bench::parts::peak_resident_bytes;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::options::Options;
use crate::system::{System, channel};
use report::Step;
pub(crate) use report::{Round, json_rows, table};
use writer::Writer;

const PREFIX: Bytes = Bytes::from_static(b"bulk/");
const PREFIX_END: Bytes = Bytes::from_static(b"bulk0");
pub(crate) const VALUE_BYTES: usize = 100;
const VALUE: Bytes = Bytes::from_static(&[b'v'; VALUE_BYTES]);
/// etcd's default limit on the operations in one transaction.
const PUTS_PER_TXN: usize = 128;
const FILL_CLIENTS: usize = 16;
const LIST_CLIENTS: usize = 4;
/// The writer continues for this long after each step.
const WRITER_EXTRA_TIME: Duration = Duration::from_millis(500);
/// Quorate frees compacted history after it has responded. The writer runs for at least this long per key, so
/// that any delay from this cleanup is measured.
const CLEANUP_TIME_PER_KEY: Duration = Duration::from_micros(8);

pub(crate) async fn run(
    options: &Options,
    directory: &Path,
    rounds: &mut Vec<Round>,
) -> Result<(), BenchError> {
    for &keys in &options.bulk {
        for round in 0..options.rounds as usize {
            let mut systems = options.systems();
            let first = round % systems.len();
            systems.rotate_left(first);
            for kind in systems {
                let name = format!("bulk-{keys}-{round}-{}", kind.name());
                let directory = directory.join(&name);
                let system = System::start(kind, options.program(kind)?, &directory).await?;
                let measured = measure(&system, keys).await;
                system.stop().await;
                eprintln!("{name}: {measured:.0?}");
                rounds.push(measured?);
                // The data can be gigabytes. A failed round returns above, and so keeps its logs.
                std::fs::remove_dir_all(&directory)
                    .map_err(|cause| BenchError::io("remove a round's data", cause))?;
            }
        }
    }
    Ok(())
}

async fn measure(system: &System, keys: usize) -> Result<Round, BenchError> {
    let client = async || {
        let leader = &system.addresses()[system.wait_until_stable().await?];
        Ok::<_, BenchError>(KvClient::new(channel(leader)?).max_decoding_message_size(usize::MAX))
    };
    let filler = client().await?;
    let fillers = (0..FILL_CLIENTS).map(|number| fill(filler.clone(), number, keys));
    try_join_all(fillers).await.map_err(BenchError::etcd("fill"))?;
    let (term, _) = count(client().await?).await.map_err(BenchError::etcd("count"))?;

    let mut listers = Vec::new();
    for _ in 0..LIST_CLIENTS {
        listers.push(list(client().await?, keys));
    }
    let lists = async { try_join_all(listers).await.map(drop) };
    let lists = step(system, "list", Duration::ZERO, lists).await?;
    let delete = step(system, "delete", Duration::ZERO, delete(client().await?)).await?;
    let cleanup = CLEANUP_TIME_PER_KEY.mul_f64(keys as f64);
    let compaction = step(system, "compact", cleanup, compact(client().await?)).await?;

    let (last_term, left) = count(client().await?).await.map_err(BenchError::etcd("count"))?;
    if left != 0 {
        return Err(BenchError::Internal(format!(
            "{left} keys are left after the delete"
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

/// Runs `work` concurrently with the writer, which keeps running until `at_least` has elapsed.
async fn step(
    system: &System,
    name: &str,
    at_least: Duration,
    work: impl Future<Output = Result<(), Status>>,
) -> Result<Step, BenchError> {
    let writer = Writer::start(system.addresses()).await;
    let began = Instant::now();
    let done = work.await;
    let took = began.elapsed();
    sleep_until(began + at_least).await;
    sleep(WRITER_EXTRA_TIME).await;
    let longest_wait = writer.stop().await?;
    done.map_err(BenchError::etcd(name))?;
    Ok(Step { took, longest_wait })
}

async fn fill(mut client: KvClient<Channel>, filler: usize, keys: usize) -> Result<(), Status> {
    for first in (0..keys).step_by(PUTS_PER_TXN).skip(filler).step_by(FILL_CLIENTS) {
        let put = |number| RequestOp {
            request: Some(Request::RequestPut(PutRequest {
                key: format!("bulk/{number:011}").into(),
                value: VALUE,
                ..PutRequest::default()
            })),
        };
        let request = TxnRequest {
            success: (first..keys.min(first + PUTS_PER_TXN)).map(put).collect(),
            ..TxnRequest::default()
        };
        client.txn(request).await?;
    }
    Ok(())
}

fn whole_prefix() -> RangeRequest {
    RangeRequest {
        key: PREFIX,
        range_end: PREFIX_END,
        ..RangeRequest::default()
    }
}

/// Returns the Raft term and the number of keys.
async fn count(mut client: KvClient<Channel>) -> Result<(u64, i64), Status> {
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
