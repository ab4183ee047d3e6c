//! Tests that the leases of disconnected clients are revoked early, also behind `quorate proxy`.
//!
//! To show that a lease survives, a test disconnects another holder afterwards and waits until that lease is
//! revoked. This "control revocation" proves that enough time has passed.

use std::process::Stdio;
use std::time::Duration;

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, PutRequest,
};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tonic::Streaming;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;

use super::candidate::{Candidate, FENCED, Options};
use super::process::{Proxy, channel};
use super::{get, pause_current_replica, put, receive};
use crate::support::{TestCluster, WAIT};

const TTL_S: i64 = 600;
/// A lease is revoked early only if its keepalive stream was open for a second. This adds a margin.
const BIND_TIME: Duration = Duration::from_secs(2);

async fn cluster() -> TestCluster {
    TestCluster::start_with(3, |config| {
        config
            .argument("--lease-orphan-grace=1s")
            .argument("--lease-silent-after=3s")
    })
    .await
}

pub(super) async fn grant_with_key(address: &str, id: i64) {
    let channel = channel(address);
    LeaseClient::new(channel.clone())
        .lease_grant(LeaseGrantRequest { id, ttl: TTL_S })
        .await
        .unwrap();
    let put = PutRequest {
        lease: id,
        ..put(&format!("kept/{id}"))
    };
    KvClient::new(channel).put(put).await.unwrap();
}

pub(super) async fn lease_exists(address: &str, lease: i64) -> bool {
    get(&channel(address), &format!("kept/{lease}")).await.is_some()
}

async fn wait_until_revoked(address: &str, lease: i64) {
    WAIT.until("the lease ends", async || !lease_exists(address, lease).await)
        .await;
}

/// Keeps a lease on a connection of its own, which closes when this is dropped.
pub(super) struct LeaseHolder {
    lease: i64,
    requests: mpsc::Sender<LeaseKeepAliveRequest>,
    responses: Streaming<LeaseKeepAliveResponse>,
}

impl LeaseHolder {
    pub(super) async fn new(address: &str, lease: i64) -> Self {
        grant_with_key(address, lease).await;
        let (requests, queued) = mpsc::channel(1);
        let opened = LeaseClient::new(channel(address))
            .lease_keep_alive(ReceiverStream::new(queued))
            .await;
        let responses = opened.unwrap().into_inner();
        let mut holder = Self {
            lease,
            requests,
            responses,
        };
        holder.renew().await;
        holder
    }

    async fn renew(&mut self) {
        self.requests
            .send(LeaseKeepAliveRequest { id: self.lease })
            .await
            .unwrap();
        let response = receive(&mut self.responses).await;
        assert_eq!((response.id, response.ttl), (self.lease, TTL_S));
    }
}

async fn wait_for_control_revocation(address: &str, lease: i64) {
    let holder = LeaseHolder::new(address, lease).await;
    sleep(BIND_TIME).await;
    drop(holder);
    wait_until_revoked(address, lease).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_client_that_dies_loses_its_lease_even_after_a_replica_switch() {
    let cluster = cluster().await;
    let proxy = Proxy::start(&cluster.seeds()).await;
    let address = &proxy.address;
    let (dying, mut living) = (
        LeaseHolder::new(address, 1).await,
        LeaseHolder::new(address, 2).await,
    );
    sleep(BIND_TIME).await;
    // A brief pause makes the proxy switch replicas and close its old connections. That must not count as a
    // client disconnect, although neither client renews afterwards.
    pause_current_replica(&cluster, &proxy).await.resume().unwrap();
    wait_for_control_revocation(address, 3).await;
    assert!(lease_exists(address, 1).await);
    drop(dying);
    wait_until_revoked(address, 1).await;
    living.renew().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_survive_sigterm_of_the_proxy_but_are_revoked_after_sigkill() {
    let cluster = cluster().await;
    let (mut stopped, killed) = (
        Proxy::start(&cluster.seeds()).await,
        Proxy::start(&cluster.seeds()).await,
    );
    let mut holder = LeaseHolder::new(&stopped.address, 1).await;
    let _other = LeaseHolder::new(&killed.address, 2).await;
    sleep(BIND_TIME).await;
    stopped.signal(Signal::TERM);
    let error = holder.responses.message().await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: server stopped");
    assert!(stopped.exited().await.success());
    killed.signal(Signal::KILL);
    let direct = &cluster.seeds()[0];
    wait_until_revoked(direct, 2).await;
    wait_for_control_revocation(direct, 3).await;
    assert!(lease_exists(direct, 1).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `tests/full cluster` runs it"]
async fn a_frozen_client_keeps_its_lease_for_as_long_as_without_a_proxy() {
    let cluster = cluster().await;
    let proxy = Proxy::start(&cluster.seeds()).await;
    let mut client = Command::new(std::env::current_exe().unwrap())
        .args(super::program::HOLDER_ARGS)
        .env(super::program::HOLDER_ADDRESS_VAR, &proxy.address)
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(client.stdout.take().unwrap()).lines();
    while !lines.next_line().await.unwrap().unwrap().contains("holding") {}
    sleep(BIND_TIME).await;
    kill_process(
        Pid::from_raw(client.id().unwrap().cast_signed()).unwrap(),
        Signal::STOP,
    )
    .unwrap();
    let paused = Instant::now();
    wait_until_revoked(&proxy.address, 1).await;
    // The sum of a failed ping at the proxy, one at the replica, `silent_after`, and the grace period.
    assert!(
        paused.elapsed() >= Duration::from_secs(2 + 2 + 3 + 1),
        "{:?}",
        paused.elapsed()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_policy_a_paused_client_keeps_its_connection() {
    let cluster = TestCluster::start(1).await;
    let client = Candidate::start(
        &cluster.seeds(),
        Options {
            is_fenced: false,
            ..FENCED
        },
    )
    .await;
    kill_process(client.program, Signal::STOP).unwrap();
    // Under the policy, a ping fails after 4 s.
    sleep(Duration::from_secs(7)).await;
    assert_eq!(
        client.proxy.metric("connections").await,
        2,
        "the client's, and the one that reads the metric"
    );
}
