//! Clients that call through tonic's generated code, as an application does.

use bytes::Bytes;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::{RangeRequest, RequestOp, TxnRequest};
use tonic::Status;
use tonic::transport::Channel;

use super::closed_loop::Caller;
use super::keys::{LIST_KEYS, SMALL_LIST_KEYS, key, list_range, small_list_range, value};
use super::kv::{connections_of, get, put, txn};
use crate::plan::Op;

const PUTS_PER_TXN: usize = 32;
const LARGE_VALUE_BYTES: usize = 64 * 1024;

pub(super) struct TonicCaller {
    op: Op,
    client_index: usize,
    /// If there are fewer clients than members, each client rotates through several members.
    clients: Vec<KvClient<Channel>>,
    value: Bytes,
}

pub(super) fn callers(op: Op, channels: &[Channel], clients: usize) -> Vec<TonicCaller> {
    let value = match op {
        Op::PutLarge => Bytes::from(vec![b'v'; LARGE_VALUE_BYTES]),
        _ => value(),
    };
    let caller = |client_index| TonicCaller {
        op,
        client_index,
        clients: connections_of(channels, client_index, clients)
            .into_iter()
            .map(KvClient::new)
            .collect(),
        value: value.clone(),
    };
    (0..clients).map(caller).collect()
}

fn operation(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

impl Caller for TonicCaller {
    async fn call(&mut self, iteration: usize) -> Result<(), Status> {
        let (client_index, value) = (self.client_index, self.value.clone());
        let member = iteration % self.clients.len();
        let client = &mut self.clients[member];
        let is_expected = match self.op {
            Op::Put | Op::PutAtLeader | Op::PutAtFollower => client
                .put(put(key(client_index, iteration), value))
                .await?
                .get_ref()
                .header
                .is_some(),
            // Use separate keys, so that reads still find values of the usual size.
            Op::PutLarge => {
                let key = format!("bench/large/{client_index}").into();
                client.put(put(key, value)).await?.get_ref().header.is_some()
            }
            Op::Txn => {
                client
                    .txn(txn(key(client_index, iteration), value))
                    .await?
                    .get_ref()
                    .succeeded
            }
            Op::ReadTxn => {
                let request = TxnRequest {
                    success: vec![operation(Request::RequestRange(get(
                        key(client_index, iteration),
                        false,
                    )))],
                    ..txn(key(client_index, iteration), value)
                };
                client.txn(request).await?.get_ref().responses.len() == 1
            }
            Op::BatchTxn => {
                let keys = (0..PUTS_PER_TXN).map(|index| key(client_index, iteration * PUTS_PER_TXN + index));
                let request = TxnRequest {
                    success: keys
                        .map(|key| operation(Request::RequestPut(put(key, value.clone()))))
                        .collect(),
                    ..TxnRequest::default()
                };
                client.txn(request).await?.get_ref().responses.len() == PUTS_PER_TXN
            }
            Op::List | Op::ListSmall => {
                let ((key, range_end), expected_keys) = match self.op {
                    Op::List => (list_range(client_index, iteration), LIST_KEYS),
                    _ => (small_list_range(client_index, iteration), SMALL_LIST_KEYS),
                };
                let request = RangeRequest {
                    range_end,
                    ..get(key, false)
                };
                client.range(request).await?.get_ref().kvs.len() == expected_keys
            }
            op => {
                let request = get(key(client_index, iteration), op == Op::GetSerializable);
                client.range(request).await?.get_ref().kvs.len() == 1
            }
        };
        is_expected
            .then_some(())
            .ok_or_else(|| Status::internal("the response is wrong"))
    }
}
