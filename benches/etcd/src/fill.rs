//! Fills a cluster with many keys, in large transactions.

use bytes::Bytes;
use futures_util::future::try_join_all;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use quorate_bench::BenchError;

use crate::system::System;

/// etcd's default limit on the operations in one transaction.
const PUTS_PER_TXN: usize = 128;
const CLIENTS: usize = 16;

/// Writes `value` to the keys from `key(0)` to `key(keys - 1)`, at the leader.
pub(crate) async fn fill(
    system: &System,
    keys: usize,
    key: fn(usize) -> Bytes,
    value: Bytes,
) -> Result<(), BenchError> {
    let leader = system.leader_channel().await?;
    let put = |number| RequestOp {
        request: Some(Request::RequestPut(PutRequest {
            key: key(number),
            value: value.clone(),
            ..PutRequest::default()
        })),
    };
    let run_client = async |client_index| {
        let mut client = KvClient::new(leader.clone());
        for first in (0..keys)
            .step_by(PUTS_PER_TXN)
            .skip(client_index)
            .step_by(CLIENTS)
        {
            let request = TxnRequest {
                success: (first..keys.min(first + PUTS_PER_TXN)).map(put).collect(),
                ..TxnRequest::default()
            };
            client.txn(request).await.map_err(BenchError::etcd("fill"))?;
        }
        Ok(())
    };
    try_join_all((0..CLIENTS).map(run_client)).await.map(drop)
}
