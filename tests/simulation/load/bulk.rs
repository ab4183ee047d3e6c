//! An etcd client that compacts constantly, and reads responses so large that the server limits their memory
//! and sends them in chunks.
//!
//! It reads at the revision of its own write, so a late write with an unknown outcome cannot change what it
//! must see.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use quorate_api::mvccpb::KeyValue;
use quorate_host::{channel_endpoint, connect, entropy};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::{ClientContext, now, random_ms, recovery_deadline};
use crate::phases;

const KEYS: usize = 100;
const VALUE_BYTES: usize = 1_500;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const ROUND_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn run(context: &ClientContext) {
    let (mut fill_byte, mut finished) = (0_u8, 0);
    while now() < phases::load_end() {
        fill_byte = fill_byte.wrapping_add(1);
        let must_succeed = now() >= recovery_deadline();
        let outcome = timeout(ROUND_TIMEOUT, round(context, fill_byte)).await;
        match outcome.unwrap_or_else(|_| Err(Status::deadline_exceeded("the round timed out"))) {
            Ok(()) => finished += 1,
            Err(status) if must_succeed => {
                context.violation(format!("a bulk round failed: {}", status.message()))
            }
            Err(_) => context.oracle.count_failed_call(),
        }
        sleep(random_ms(200, 1_500)).await;
    }
    context.trace(&format!("{finished} rounds of bulk work were checked"));
    if finished == 0 {
        context.violation("no round of bulk work finished: the run tested too little");
    }
}

async fn any_replica(context: &ClientContext) -> Result<KvClient<Channel>, Status> {
    let address = &context.seeds[entropy::random_u64() as usize % context.seeds.len()];
    let endpoint = channel_endpoint(address, CONNECT_TIMEOUT).expect("a valid address");
    let channel = connect(&endpoint, Arc::clone(&context.network)).await;
    channel
        .map(KvClient::new)
        .map_err(|_| Status::unavailable("cannot connect"))
}

/// Writes all keys, compacts, reads them back with both a unary and a streaming range, and deletes them.
async fn round(context: &ClientContext, fill_byte: u8) -> Result<(), Status> {
    let key = |index: usize| format!("bulk/{index:03}");
    let value = vec![fill_byte; VALUE_BYTES];
    let put = |index| RequestOp {
        request: Some(Request::RequestPut(PutRequest {
            key: key(index).into(),
            value: value.clone().into(),
            ..PutRequest::default()
        })),
    };
    let write = TxnRequest {
        success: (0..KEYS).map(put).collect(),
        ..TxnRequest::default()
    };
    let mut writer = any_replica(context).await?;
    let revision = writer
        .txn(write)
        .await?
        .into_inner()
        .header
        .unwrap_or_default()
        .revision;
    let physical = false;
    writer.compact(CompactionRequest { revision, physical }).await?;

    let check = |what: &str, is_right: bool| {
        context.oracle.add_checked_calls(1);
        if !is_right {
            context.violation(format!("{what} at revision {revision} is wrong"));
        }
    };
    let matches_write = |pairs: &[KeyValue]| {
        let is_same = |(index, kv): (usize, &KeyValue)| {
            kv.key == key(index) && kv.value == value && kv.mod_revision == revision
        };
        pairs.len() == KEYS && pairs.iter().enumerate().all(is_same)
    };
    let all = |revision| RangeRequest {
        key: "bulk/".into(),
        range_end: "bulk0".into(),
        revision,
        ..RangeRequest::default()
    };
    let mut reader = any_replica(context).await?;
    check(
        "a range",
        matches_write(&reader.range(all(revision)).await?.get_ref().kvs),
    );
    match reader.range(all(revision - 1)).await {
        Err(status) if status.code() != Code::OutOfRange => return Err(status),
        compacted => check("a compacted range", compacted.is_err()),
    }
    let (mut stream, mut pairs) = (reader.range_stream(all(revision)).await?.into_inner(), Vec::new());
    while let Some(message) = stream.message().await? {
        pairs.extend(message.range_response.unwrap_or_default().kvs);
    }
    check("a streamed range", matches_write(&pairs));

    let delete = DeleteRangeRequest {
        key: "bulk/".into(),
        range_end: "bulk0".into(),
        prev_kv: true,
    };
    let deleted = reader.delete_range(delete).await?.into_inner();
    // A late request of an earlier round may have replaced or deleted the keys.
    let is_replaced = deleted.prev_kvs.iter().all(|kv| kv.mod_revision > revision);
    let is_complete = deleted.prev_kvs.len() as i64 == deleted.deleted;
    check(
        "a deletion's prev_kvs",
        is_complete && (is_replaced || matches_write(&deleted.prev_kvs)),
    );
    Ok(())
}
