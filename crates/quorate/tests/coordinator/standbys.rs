//! Tests copies and the short grace on raw pool streams. The ordinary grace is too long to move anything.

use std::time::Duration;

use prost::Message;
use quorate_api::v1;
use quorate_api::v1::join_pool_request::Kind as RequestKind;
use quorate_api::v1::join_pool_response::Kind as ResponseKind;
use quorate_api::v1::pools_client::PoolsClient;
use quorate_api::v1::run_report::State;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::metadata::MetadataValue;
use tonic::{Request, Status, Streaming};

use crate::cluster::{Cluster, WAIT, malformed_field, receive, request_stream};

const LONG_MS: u64 = 600_000;
/// Several times the short grace.
const QUIET: Duration = Duration::from_millis(300);

#[derive(Debug, PartialEq)]
enum Order {
    Run,
    Stop,
    Forget,
    Probe,
    Prepare,
    Promote(u64),
}

struct Worker {
    requests: mpsc::Sender<v1::JoinPoolRequest>,
    responses: Streaming<v1::JoinPoolResponse>,
    open: v1::OpenPoolSession,
}

fn named(name: &str) -> v1::OpenPoolSession {
    v1::OpenPoolSession {
        pool: "p".into(),
        name: name.into(),
        ttl_ms: LONG_MS,
        ..Default::default()
    }
}

impl Worker {
    /// The worker's zone is its name.
    async fn join(cluster: &Cluster, mut open: v1::OpenPoolSession) -> Result<Self, Status> {
        let (requests, outgoing) = request_stream(8);
        let kind = Some(RequestKind::Open(open.clone()));
        requests.send(v1::JoinPoolRequest { kind }).await.unwrap();
        let mut request = Request::new(outgoing);
        let headers = request.metadata_mut();
        headers.insert("quorate-prepares", 1.into());
        headers.insert("quorate-order-window", 100.into());
        headers.insert_bin(
            "quorate-zone-bin",
            MetadataValue::from_bytes(open.name.as_bytes()),
        );
        let mut client = PoolsClient::new(cluster.channel(cluster.leader().await));
        let mut responses = client.join_pool(request).await?.into_inner();
        let Some(ResponseKind::Opened(opened)) = receive(&mut responses).await.kind else {
            panic!("not opened")
        };
        (open.session_id, open.epoch) = (opened.session_id, opened.epoch);
        Ok(Self {
            requests,
            responses,
            open,
        })
    }

    fn disconnect(self) -> v1::OpenPoolSession {
        self.open
    }

    async fn report(&self, key: &str, token: u64, state: State) {
        let kind = Some(RequestKind::Report(v1::RunReport {
            state: state.into(),
            key: key.into(),
            token,
            ..Default::default()
        }));
        self.requests.send(v1::JoinPoolRequest { kind }).await.unwrap();
    }

    async fn next(&mut self) -> (Order, u64) {
        use v1::run_order::Action;
        let Some(ResponseKind::Order(order)) = receive(&mut self.responses).await.kind else {
            panic!("no order")
        };
        let kind = match order.action() {
            Action::Run => Order::Run,
            Action::Stop if order.key.is_empty() => Order::Probe,
            Action::Stop => Order::Stop,
            Action::Forget => Order::Forget,
            Action::SetValue => panic!("the worker has not asked for values"),
            Action::Unspecified => {
                let inner = v1::CopyOrder::decode(&order.payload[..]).unwrap();
                assert_eq!(inner.payload, b"payload");
                match inner.action() {
                    v1::copy_order::Action::Prepare => Order::Prepare,
                    _ => Order::Promote(inner.copy),
                }
            }
        };
        (kind, order.token)
    }

    /// Skips any `FORGET`, and returns the order's token.
    async fn expect(&mut self, want: Order) -> u64 {
        loop {
            match self.next().await {
                (order, token) if order == want => return token,
                (order, _) => assert_eq!(order, Order::Forget, "expected {want:?}"),
            }
        }
    }

    /// Skips repeats of an order, until none has come for a while.
    async fn expect_only(&mut self, allowed: Option<Order>) {
        while let Ok((order, _)) = timeout(QUIET, self.next()).await {
            assert_eq!(Some(order), allowed);
        }
    }

    async fn load(&mut self, order: Order) -> u64 {
        let (got, token) = self.next().await;
        assert_eq!(got, order);
        self.expect_only(Some(order)).await;
        self.report("k", token, State::Ready).await;
        token
    }
}

/// The owner `a` of one item with its token, and the standby `b` with its copy's id.
async fn start(cluster: &Cluster) -> ((Worker, u64), (Worker, u64)) {
    let (pool, mut policy) = (cluster.client().pool("p"), v1::PoolPolicy::default());
    (policy.standbys, policy.restart_grace_ms) = (Some(1), Some(LONG_MS));
    pool.set_policy(policy).await.unwrap();
    pool.put("k", "payload", 1).await.unwrap();
    let mut a = Worker::join(cluster, named("a")).await.unwrap();
    let token = a.load(Order::Run).await;
    let mut b = Worker::join(cluster, named("b")).await.unwrap();
    let copy = b.load(Order::Prepare).await;
    let listed = WAIT
        .until("a standby", || async {
            pool.standbys().await.unwrap()[0]
                .standbys
                .pop()
                .filter(|copy| copy.ready)
        })
        .await;
    assert_eq!([listed.worker, listed.zone], ["b", "b"]);
    ((a, token), (b, copy))
}

async fn current_token(cluster: &Cluster) -> u64 {
    cluster.client().pool("p").list().await.unwrap()[0].token
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_that_responds_is_promoted_and_the_owner_resumes_as_the_standby() {
    let cluster = Cluster::start(1).await;
    let ((a, old), (mut b, copy)) = start(&cluster).await;
    let session = a.disconnect();
    let probe = b.expect(Order::Probe).await;
    b.report("", probe, State::Stopped).await;
    let new = b.expect(Order::Promote(copy)).await;
    assert!(new > old);
    b.report("k", new, State::Ready).await;
    let mut a = Worker::join(&cluster, session).await.unwrap();
    assert!(a.expect(Order::Prepare).await > new);
    a.expect_only(Some(Order::Prepare)).await;
    a.report("k", old, State::Ready).await;
    assert_eq!(a.next().await, (Order::Forget, old));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_promoted_after_a_broken_probe_or_once_the_owner_has_resumed() {
    let cluster = Cluster::start(1).await;
    let ((a, token), (mut b, _)) = start(&cluster).await;
    let session = a.disconnect();
    let probe = b.expect(Order::Probe).await;
    let mut b = Worker::join(&cluster, b.disconnect()).await.unwrap();
    b.report("", probe, State::Stopped).await;
    b.expect_only(Some(Order::Forget)).await;

    let session = Worker::join(&cluster, session).await.unwrap().disconnect();
    let probe = b.expect(Order::Probe).await;
    let _a = Worker::join(&cluster, session).await.unwrap();
    b.report("", probe, State::Stopped).await;
    b.expect_only(Some(Order::Forget)).await;
    assert_eq!(current_token(&cluster).await, token);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_that_a_worker_has_missed_precedes_the_end_of_its_copy() {
    let cluster = Cluster::start(1).await;
    let ((mut a, old), (mut b, copy)) = start(&cluster).await;
    cluster.client().pool("p").drain("a").await.unwrap();
    // The owner keeps serving until its successor has responded.
    let probe = b.expect(Order::Probe).await;
    a.expect_only(None).await;
    b.report("", probe, State::Stopped).await;
    assert_eq!(a.expect(Order::Stop).await, old);
    let session = b.disconnect();
    a.report("k", old, State::Stopped).await;
    WAIT.until("a new token", || async {
        (current_token(&cluster).await > old).then_some(())
    })
    .await;
    let mut b = Worker::join(&cluster, session).await.unwrap();
    b.report("k", copy, State::Ready).await;
    assert_eq!(b.next().await.0, Order::Promote(copy));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_item_loses_its_copy_and_bad_settings_are_rejected() {
    let cluster = Cluster::start(1).await;
    let (_a, (mut b, copy)) = start(&cluster).await;
    let (pool, mut policy) = (cluster.client().pool("p"), v1::PoolPolicy::default());
    pool.delete("k").await.unwrap();
    assert_eq!(b.next().await, (Order::Forget, copy));
    policy.standbys = Some(3);
    let error = pool.set_policy(policy).await.unwrap_err().to_string();
    assert!(error.contains("standbys must be from 0 to 2"), "{error}");
    let error = Worker::join(&cluster, named(&"z".repeat(64)))
        .await
        .err()
        .unwrap();
    assert_eq!(malformed_field(&error), "zone");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_item_becomes_ready_while_keepalives_are_always_waiting() {
    let cluster = Cluster::start(1).await;
    let pool = cluster.client().pool("p");
    let mut worker = Worker::join(&cluster, named("a")).await.unwrap();
    let keepalive = || v1::JoinPoolRequest {
        kind: Some(RequestKind::KeepAlive(Default::default())),
    };
    for _ in 0..500 {
        worker.requests.send(keepalive()).await.unwrap();
    }
    let working = async {
        loop {
            match receive(&mut worker.responses).await.kind.unwrap() {
                ResponseKind::KeptAlive(_) => worker.requests.send(keepalive()).await.unwrap(),
                ResponseKind::Order(order) => worker.report(&order.key, order.token, State::Ready).await,
                other => panic!("{other:?}"),
            }
        }
    };
    let placing = async {
        pool.put("k", "payload", 1).await.unwrap();
        WAIT.until("the item is ready", || async {
            pool.list().await.unwrap()[0].state() == v1::pool_item::State::Ready
        })
        .await;
    };
    tokio::select! {
        () = working => {}
        () = placing => {}
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_of_many_waiting_keepalives_gets_one_response() {
    let cluster = Cluster::start(1).await;
    let mut worker = Worker::join(&cluster, named("a")).await.unwrap();
    let keepalives = std::iter::repeat_n(RequestKind::KeepAlive(Default::default()), 100);
    for kind in keepalives.chain([RequestKind::Close(Default::default())]) {
        let request = v1::JoinPoolRequest { kind: Some(kind) };
        worker.requests.send(request).await.unwrap();
    }
    let mut responses = 0;
    while let Some(ResponseKind::KeptAlive(_)) = receive(&mut worker.responses).await.kind {
        responses += 1;
    }
    assert_eq!(responses, 100);
    cluster.stop().await;
}
