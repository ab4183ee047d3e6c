//! Tests that a slow or paused client keeps its connection, unless a lease policy or keepalive closes it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use quorate::LeasePolicy;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use quorate_client::Client;
use quorate_host::{BoxFuture, Listener, Network, Stream, Tcp, connect_lazy};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex, split};
use tokio::net::TcpSocket;
use tokio::sync::watch;
use tokio::time::sleep;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

use crate::cluster::{Cluster, receive, rpc, with_timeout};
use crate::etcd;

/// The link carries one chunk from the replica to the client per `CHUNK_TIME`, which gives 64 KiB/s.
const CHUNK_BYTES: usize = 4_096;
const CHUNK_TIME: Duration = Duration::from_micros(62_500);
/// Takes at least eight seconds to transfer, twice as long as a lease holder may be silent.
const VALUE_BYTES: usize = 512 * 1_024;

/// TCP with a slow downlink, which can be paused.
#[derive(Clone, Default)]
struct SlowLink {
    is_paused: watch::Sender<bool>,
}

impl SlowLink {
    /// The client sends no pings, and its window is so large that receiving a value needs no window update.
    fn channel(&self, cluster: &Cluster) -> Channel {
        let endpoint = Endpoint::from_shared(format!("http://{}", cluster.members[0].client_address));
        connect_lazy(&endpoint.unwrap(), Arc::new(self.clone()))
    }
}

impl Network for SlowLink {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Tcp.resolve(address)
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let socket = TcpSocket::new_v4()?;
            // A small receive buffer keeps the backlog at the replica, as a slow link does.
            socket.set_recv_buffer_size(8_192)?;
            let (mut from_replica, mut to_replica) =
                socket.connect(address.parse().unwrap()).await?.into_split();
            let (near, far) = duplex(CHUNK_BYTES);
            let (mut from_client, mut to_client) = split(far);
            let mut is_paused = self.is_paused.subscribe();
            tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_replica).await });
            tokio::spawn(async move {
                let mut chunk = [0; CHUNK_BYTES];
                while let Ok(bytes @ 1..) = from_replica.read(&mut chunk).await {
                    let _ = is_paused.wait_for(|is_paused| !is_paused).await;
                    to_client.write_all(&chunk[..bytes]).await?;
                    sleep(CHUNK_TIME).await;
                }
                to_client.shutdown().await
            });
            Ok(Stream::new(near))
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        Tcp.listen(address)
    }
}

/// A cluster that tracks the connections of lease holders, and closes those that stop responding.
async fn with_lease_policy() -> Cluster {
    Cluster::configured(1, |_, builder| {
        builder.leases(LeasePolicy {
            orphan_grace: Some(Duration::from_secs(1)),
            ..LeasePolicy::default()
        })
    })
    .await
}

async fn put(cluster: &Cluster, bytes: usize) {
    let request = etcd::put("key", vec![b'v'; bytes]);
    rpc(KvClient::new(cluster.channel(0)).put(request)).await;
}

async fn watch_key(channel: Channel) -> Streaming<WatchResponse> {
    let create = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
            key: "key".into(),
            ..WatchCreateRequest::default()
        })),
    };
    let mut responses = rpc(WatchClient::new(channel).watch(stream::iter([create]))).await;
    assert!(receive(&mut responses).await.created);
    responses
}

async fn next_value_bytes(responses: &mut Streaming<WatchResponse>) -> usize {
    let response = receive(responses).await;
    response.events[0].kv.as_ref().unwrap().value.len()
}

async fn keep_alive(channel: Channel) -> Streaming<LeaseKeepAliveResponse> {
    let mut client = LeaseClient::new(channel);
    let granted = rpc(client.lease_grant(LeaseGrantRequest { id: 0, ttl: 600 })).await;
    let id = granted.id;
    let requests = stream::iter([LeaseKeepAliveRequest { id }]).chain(stream::pending());
    let mut responses = rpc(client.lease_keep_alive(requests)).await;
    assert_eq!(receive(&mut responses).await.ttl, 600);
    responses
}

#[tokio::test]
async fn a_lease_holder_stays_connected_while_it_slowly_receives_a_large_value_or_event() {
    let cluster = with_lease_policy().await;
    let link = SlowLink::default();
    let (reader, watcher) = (link.channel(&cluster), link.channel(&cluster));
    let _leases = [
        keep_alive(reader.clone()).await,
        keep_alive(watcher.clone()).await,
    ];
    let mut events = watch_key(watcher).await;
    put(&cluster, VALUE_BYTES).await;
    let range = etcd::get("key");
    let mut reader = KvClient::new(reader);
    let (read, event_bytes) = tokio::join!(with_timeout(reader.range(range)), next_value_bytes(&mut events));
    assert_eq!(read.unwrap().into_inner().kvs[0].value.len(), VALUE_BYTES);
    // A second event proves that the connection is open: the first may have come from the socket's buffer.
    put(&cluster, 1).await;
    assert_eq!(
        (event_bytes, next_value_bytes(&mut events).await),
        (VALUE_BYTES, 1)
    );
    cluster.stop().await;
}

#[tokio::test]
async fn the_rust_client_downloads_a_backup_whose_chunks_take_longer_than_its_deadline() {
    let cluster = Cluster::start(1).await;
    put(&cluster, VALUE_BYTES / 2).await;
    let client = Client::builder([cluster.members[0].client_address.clone()])
        .network(Arc::new(SlowLink::default()))
        .deadline(Duration::from_secs(3))
        .connect()
        .unwrap();
    let mut download = client.snapshots().save().await.unwrap();
    let mut file = Vec::new();
    while let Some(chunk) = with_timeout(download.chunk()).await.unwrap() {
        file.extend(chunk);
    }
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("backup");
    std::fs::write(&path, file).unwrap();
    assert!(quorate::unstable::backup::inspect(&path).unwrap().bytes > VALUE_BYTES as u64 / 2);
    cluster.stop().await;
}

#[tokio::test]
async fn a_pause_disconnects_only_a_lease_holder_under_a_lease_policy() {
    let (lenient, strict) = tokio::join!(Cluster::start(1), with_lease_policy());
    let link = SlowLink::default();
    let (lenient_holder, strict_holder) = (link.channel(&lenient), link.channel(&strict));
    let _lenient_lease = keep_alive(lenient_holder.clone()).await;
    let mut strict_lease = keep_alive(strict_holder).await;
    let mut watches = [
        watch_key(lenient_holder).await,
        watch_key(link.channel(&strict)).await,
    ];

    link.is_paused.send_replace(true);
    sleep(Duration::from_secs(8)).await;
    link.is_paused.send_replace(false);

    with_timeout(strict_lease.message())
        .await
        .expect_err("the silent lease holder must be disconnected");
    for (cluster, events) in [lenient, strict].into_iter().zip(&mut watches) {
        put(&cluster, 1).await;
        assert_eq!(next_value_bytes(events).await, 1);
        cluster.stop().await;
    }
}

#[tokio::test]
async fn the_keepalive_settings_end_the_connection_of_a_silent_client() {
    const SECOND: Duration = Duration::from_secs(1);
    let cluster = Cluster::configured(1, |_, builder| builder.grpc_keepalive(SECOND, SECOND)).await;
    let mut socket = Tcp.dial(&cluster.members[0].client_address).await.unwrap();
    let began = tokio::time::Instant::now();
    let preface_and_settings = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    socket.write_all(preface_and_settings).await.unwrap();
    with_timeout(socket.read_to_end(&mut Vec::new())).await.unwrap();
    assert!(began.elapsed() >= 2 * SECOND, "{:?}", began.elapsed());
    cluster.stop().await;
}
