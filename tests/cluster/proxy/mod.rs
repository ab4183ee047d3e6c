//! Tests of etcd clients that connect through `quorate proxy`, and their shared helpers.

mod aging;
pub(crate) mod auth;
mod candidate;
mod failures;
mod fence;
mod identity;
mod leaderless;
mod leases;
mod limits;
mod lock_retries;
mod locks;
mod log;
mod many_clients;
pub(crate) mod memory_network;
mod overload;
mod paths;
mod process;
mod program;
mod traffic;
mod upgrade;

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{PutRequest, RangeRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use quorate_api::mvccpb::KeyValue;
use quorate_local::Process;
use quorate_types::NodeId;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Request, Streaming};

use crate::support::{LONG_TIMEOUT, TestCluster};
use process::Proxy;

async fn current_replica<'a>(cluster: &'a TestCluster, proxy: &Proxy) -> &'a Process {
    let node = NodeId(proxy.current_replica_id().await);
    cluster.process_by_node(node).unwrap()
}

/// Pauses the replica that the proxy uses, and waits until the proxy has switched. The replica stays paused.
async fn pause_current_replica<'a>(cluster: &'a TestCluster, proxy: &Proxy) -> &'a Process {
    let replica = current_replica(cluster, proxy).await;
    replica.pause().unwrap();
    proxy.wait_for_switch_from(replica.node().0).await;
    replica
}

fn put(key: &str) -> PutRequest {
    PutRequest {
        key: key.to_owned().into(),
        ..PutRequest::default()
    }
}

fn range(key: &str) -> RangeRequest {
    RangeRequest {
        key: key.to_owned().into(),
        ..RangeRequest::default()
    }
}

async fn get(channel: &Channel, key: &str) -> Option<KeyValue> {
    let response = KvClient::new(channel.clone()).range(range(key)).await;
    response.unwrap().into_inner().kvs.pop()
}

pub(crate) fn with_headers<T>(message: T, headers: &[(&'static str, &str)]) -> Request<T> {
    let mut request = Request::new(message);
    for (name, value) in headers {
        request.metadata_mut().insert(*name, value.parse().unwrap());
    }
    request
}

async fn receive<T>(stream: &mut Streaming<T>) -> T {
    let message = timeout(LONG_TIMEOUT, stream.message())
        .await
        .expect("a message arrives");
    message.unwrap().expect("the stream stays open")
}

async fn watch(channel: Channel, key: &str, headers: &[(&'static str, &str)]) -> Streaming<WatchResponse> {
    let create = WatchCreateRequest {
        key: key.to_owned().into(),
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let requests = with_headers(futures_util::stream::iter([request]), headers);
    let mut stream = WatchClient::new(channel)
        .watch(requests)
        .await
        .unwrap()
        .into_inner();
    let created = receive(&mut stream).await;
    assert!(created.created && !created.canceled, "{created:?}");
    stream
}
