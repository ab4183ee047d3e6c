//! When handlers and their streams are dropped.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream;
use quorate::{MemoryDisk, MemoryLatency, MemoryStore};
use tokio::sync::{Mutex, Notify};
use tonic::body::Body;
use tonic::server::{Grpc, NamedService};
use tonic::{Request, Response, Streaming};
use tonic_prost::ProstCodec;

use crate::cluster::{Cluster, NUMBERS, WAIT, put, soon};
use crate::echo::{self, call, open_stream};

#[tokio::test]
async fn a_handler_whose_caller_leaves_keeps_its_lock_until_its_commit_is_decided() {
    let shared = Arc::new((Mutex::new(()), Notify::new()));
    let for_handler = Arc::clone(&shared);
    let service = echo::service(move |call, way| {
        let shared = Arc::clone(&for_handler);
        async move {
            let _lock = shared.0.lock().await;
            shared.1.notify_one();
            match way.as_str() {
                "transact" => drop(call.transact(|tx| Ok(tx.insert(NUMBERS, &way, &1)?)).await?),
                "leader" => put(call.leader(), &way, 1).await?,
                _ => {}
            }
            std::future::pending().await
        }
    });
    let slow = Duration::from_millis(100);
    let latency = MemoryLatency { min: slow, max: slow };
    let cluster = Cluster::start(1, |_, builder| {
        let store = MemoryStore::open(&MemoryDisk::new(), latency).unwrap();
        builder.store(Arc::new(store)).leader_service(service.clone())
    })
    .await;
    let (store, channel) = (cluster.at(0).store(), cluster.channel(0));
    put(&cluster.guard().await, "formed", 1).await.unwrap();
    for way in ["transact", "leader", "nothing"] {
        tokio::select! {
            result = call(channel.clone(), way.to_owned()) => panic!("{result:?}"),
            () = shared.1.notified() => {}
        }
        let _lock = soon(shared.0.lock()).await;
        let row = store.read_local().unwrap().get(NUMBERS, way).unwrap();
        assert_eq!(row.is_some(), way != "nothing", "{way}");
    }
}

/// Responds with an endless stream, which counts its messages and holds a strong reference to the counter.
#[derive(Clone)]
struct Flood(std::sync::Weak<AtomicU64>);

impl NamedService for Flood {
    const NAME: &'static str = "test.Echo";
}

impl tower::Service<http::Request<Body>> for Flood {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let sent = self.0.clone();
        let flood = tower::service_fn(move |_: Request<Streaming<String>>| {
            let sent = sent.upgrade().unwrap();
            std::future::ready(Ok(Response::new(stream::repeat_with(move || {
                sent.fetch_add(1, SeqCst);
                Ok("x".repeat(3 << 20))
            }))))
        });
        let mut grpc = Grpc::new(ProstCodec::<String, String>::default());
        Box::pin(async move { Ok(grpc.streaming(flood, request).await) })
    }
}

#[tokio::test]
async fn a_stream_whose_client_does_not_read_ends_with_the_term() {
    let sent = Arc::new(AtomicU64::new(0));
    let cluster = Cluster::start(3, |_, builder| {
        builder.leader_service(Flood(Arc::downgrade(&sent)))
    })
    .await;
    let leader = cluster.leader().await;
    let mut unread = open_stream(cluster.channel(leader), "").await;
    // Each message exceeds the client's window. Two go out with the head, the third is queued, and the fourth waits.
    WAIT.until("four responses", async || sent.load(SeqCst) >= 4)
        .await;
    assert_eq!(Arc::strong_count(&sent), 2);
    cluster.transfer_to((leader + 1) % 3).await;
    WAIT.until("the handler ends", async || Arc::strong_count(&sent) == 1)
        .await;
    let error = WAIT
        .until("the stream fails", async || unread.message().await.err())
        .await;
    assert_eq!(error.code(), tonic::Code::Unavailable);
}
