//! Benchmark clients that write and read keys, and the requests that they send.

use bytes::Bytes;
use quorate_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::{
    Compare, PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
};
use tonic::Status;

use super::closed_loop::Caller;
use super::h2_connection::Connection;
use super::keys::{key, value};
use crate::plan::Op;

/// A client that sends one kind of KV request over raw HTTP/2 connections.
pub(super) struct KvCaller {
    op: Op,
    client_index: usize,
    /// Usually one connection. If there are fewer clients than members, the client rotates through several,
    /// as etcd's own client does.
    connections: Vec<Connection>,
    value: Bytes,
}

pub(super) fn method(op: Op) -> &'static str {
    match op {
        Op::Put => "/etcdserverpb.KV/Put",
        Op::Txn => "/etcdserverpb.KV/Txn",
        _ => "/etcdserverpb.KV/Range",
    }
}

pub(super) fn callers(op: Op, connections: &[Connection], clients: usize) -> Vec<KvCaller> {
    let caller = |client_index: usize| KvCaller {
        op,
        client_index,
        connections: connections_of(connections, client_index, clients),
        value: value(),
    };
    (0..clients).map(caller).collect()
}

/// The connections that client `client_index` of `clients` uses.
pub(super) fn connections_of<T: Clone>(connections: &[T], client_index: usize, clients: usize) -> Vec<T> {
    if clients < connections.len() {
        return connections
            .iter()
            .skip(client_index)
            .step_by(clients)
            .cloned()
            .collect();
    }
    let own = connections.get(client_index % connections.len().max(1));
    own.into_iter().cloned().collect()
}

impl Caller for KvCaller {
    async fn call(&mut self, iteration: usize) -> Result<(), Status> {
        let key = key(self.client_index, iteration);
        let index = iteration % self.connections.len();
        let connection = &mut self.connections[index];
        match self.op {
            Op::Put => {
                let put = put(key, self.value.clone());
                connection.call::<PutResponse>(&put).await.map(drop)
            }
            Op::Txn => {
                let txn = txn(key, self.value.clone());
                let response: TxnResponse = connection.call(&txn).await?;
                response
                    .succeeded
                    .then_some(())
                    .ok_or_else(|| Status::internal("the compare failed"))
            }
            op => {
                let serializable = op == Op::GetSerializable;
                let response: RangeResponse = connection.call(&get(key, serializable)).await?;
                let found = response.kvs.len() == 1;
                found
                    .then_some(())
                    .ok_or_else(|| Status::internal("the key is not there"))
            }
        }
    }
}

pub(super) fn put(key: Bytes, value: Bytes) -> PutRequest {
    PutRequest {
        key,
        value,
        ..Default::default()
    }
}

pub(super) fn get(key: Bytes, serializable: bool) -> RangeRequest {
    RangeRequest {
        key,
        serializable,
        ..Default::default()
    }
}

/// A transaction that puts the key if it exists.
pub(super) fn txn(key: Bytes, value: Bytes) -> TxnRequest {
    let compare = Compare {
        result: CompareResult::Greater.into(),
        target: CompareTarget::Version.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::Version(0)),
        ..Default::default()
    };
    let write = RequestOp {
        request: Some(Request::RequestPut(put(key, value))),
    };
    TxnRequest {
        compare: vec![compare],
        success: vec![write],
        failure: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_divided_among_clients() {
        let cases: &[(&str, usize, usize, &[char])] = &[
            ("one client uses all connections", 0, 1, &['a', 'b', 'c']),
            ("the first of two clients", 0, 2, &['a', 'c']),
            ("the second of two clients", 1, 2, &['b']),
            ("as many clients as connections", 2, 3, &['c']),
            ("more clients than connections", 4, 9, &['b']),
        ];
        for (name, client_index, clients, want) in cases {
            assert_eq!(
                connections_of(&['a', 'b', 'c'], *client_index, *clients),
                *want,
                "{name}"
            );
        }
        assert!(connections_of::<char>(&[], 0, 1).is_empty());
    }
}
