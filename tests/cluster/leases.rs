//! Tests `--lease-orphan-grace`: when the keepalive connection that a lease is bound to breaks, the lease is
//! *orphaned*, and is revoked after the grace period unless its holder reconnects.
//!
//! To show that a lease is not revoked, a test disconnects another holder afterwards and waits until that
//! lease is revoked. This "control revocation" proves that enough time has passed.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, PutRequest, RangeRequest,
};
use quorate_local::ClusterConfig;
use quorate_wait::Wait;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tonic::Streaming;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use crate::support::{LONG_TIMEOUT, TestCluster, channel, kill, wait_for_exit};

/// Far longer than any test here waits for a revocation.
const TTL_S: i64 = 60;
const TTL: Duration = Duration::from_secs(60);
/// Only a keepalive stream that stays open for a second binds its leases. This adds a margin for a busy host.
const BIND_TIME: Duration = Duration::from_secs(2);

/// After this long without a response, a holder counts as gone. Real deployments should wait longer.
const SILENT_AFTER: Duration = Duration::from_secs(3);
const GRACE: Duration = Duration::from_secs(1);

async fn cluster() -> TestCluster {
    let policy = |config: ClusterConfig| {
        config
            .argument("--lease-orphan-grace=1s")
            .argument("--lease-silent-after=3s")
    };
    TestCluster::start_with(3, policy).await
}

fn grant(id: i64) -> LeaseGrantRequest {
    LeaseGrantRequest { id, ttl: TTL_S }
}

fn lease_client(address: &str) -> LeaseClient<Channel> {
    LeaseClient::new(channel(address))
}

fn key(lease: i64) -> String {
    format!("kept/{lease}")
}

async fn grant_with_key(address: &str, lease: i64) {
    lease_client(address).lease_grant(grant(lease)).await.unwrap();
    let put = PutRequest {
        key: key(lease).into(),
        lease,
        ..PutRequest::default()
    };
    KvClient::new(channel(address)).put(put).await.unwrap();
}

async fn lease_exists(address: &str, lease: i64) -> bool {
    let range = RangeRequest {
        key: key(lease).into(),
        ..RangeRequest::default()
    };
    let mut client = KvClient::new(channel(address));
    let reading = async {
        loop {
            match client.range(range.clone()).await {
                Ok(read) => return read.into_inner().count == 1,
                Err(_) => sleep(Duration::from_millis(50)).await,
            }
        }
    };
    timeout(LONG_TIMEOUT, reading).await.expect("a read succeeds")
}

/// Waits until the lease's key is gone, which must happen well before the TTL has passed.
async fn wait_until_revoked(address: &str, lease: i64) {
    let begun = Instant::now();
    let wait = Wait::new(TTL / 2, Duration::from_millis(20));
    wait.until("an early revocation", async || {
        !lease_exists(address, lease).await
    })
    .await;
    println!("lease {lease} was revoked after {:?}", begun.elapsed());
}

/// Renews leases on its own connection. Dropping it closes the connection.
struct LeaseHolder {
    requests: mpsc::Sender<LeaseKeepAliveRequest>,
    responses: Streaming<LeaseKeepAliveResponse>,
}

impl LeaseHolder {
    async fn open(address: &str) -> Self {
        let (requests, receiver) = mpsc::channel(16);
        let opened = lease_client(address)
            .lease_keep_alive(ReceiverStream::new(receiver))
            .await;
        let responses = opened.unwrap().into_inner();
        Self { requests, responses }
    }

    async fn renew(&mut self, lease: i64) {
        let request = LeaseKeepAliveRequest { id: lease };
        self.requests.send(request).await.unwrap();
        let response = timeout(LONG_TIMEOUT, self.responses.message())
            .await
            .expect("a response");
        let response = response.unwrap().expect("a response");
        assert_eq!((response.id, response.ttl), (lease, TTL_S));
    }

    /// Grants and renews leases, and waits until they are bound to the stream.
    async fn bind(address: &str, leases: &[i64]) -> Self {
        let mut holder = Self::open(address).await;
        for lease in leases {
            grant_with_key(address, *lease).await;
            holder.renew(*lease).await;
        }
        sleep(BIND_TIME).await;
        holder
    }
}

async fn wait_for_control_revocation(address: &str, lease: i64) {
    drop(LeaseHolder::bind(address, &[lease]).await);
    wait_until_revoked(address, lease).await;
}

/// The environment variable that passes `LEASE@ADDRESS` to the holder process.
const HOLDER_VAR: &str = "QUORATE_TEST_KEEPS";

#[tokio::test]
#[ignore = "other tests start it as a process"]
async fn keeps_a_lease_until_it_is_killed() {
    let setting = std::env::var(HOLDER_VAR).expect("the variable is set");
    let (lease, address) = setting.split_once('@').expect("the value is LEASE@ADDRESS");
    let mut holder = LeaseHolder::open(address).await;
    loop {
        holder.renew(lease.parse().unwrap()).await;
        println!("renewed");
        sleep(TTL / 3).await;
    }
}

async fn start_holder_process(address: &str, lease: i64) -> Child {
    grant_with_key(address, lease).await;
    let mut process = Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "leases::keeps_a_lease_until_it_is_killed",
            "--ignored",
            "--nocapture",
        ])
        .env(HOLDER_VAR, format!("{lease}@{address}"))
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let stdout = process.stdout.take().unwrap();
    let renewed = tokio::task::spawn_blocking(move || {
        use std::io::BufRead;
        let mut lines = std::io::BufReader::new(stdout).lines();
        lines.any(|line| line.is_ok_and(|line| line.contains("renewed")))
    });
    assert!(renewed.await.unwrap(), "the holder process renews its lease");
    sleep(BIND_TIME).await;
    process
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_of_a_killed_holder_is_revoked_long_before_its_ttl() {
    let cluster = cluster().await;
    for (lease, process) in (10..).zip(cluster.processes()) {
        let address = process.client_address();
        let mut holder = start_holder_process(&address, lease).await;
        assert!(lease_exists(&address, lease).await);
        holder.kill().unwrap();
        holder.wait().unwrap();
        wait_until_revoked(&address, lease).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `tests/full cluster` runs it"]
async fn lease_of_a_frozen_holder_is_revoked_only_after_the_silence_timeout() {
    let cluster = cluster().await;
    let address = cluster.processes()[0].client_address();
    let mut holder = start_holder_process(&address, 10).await;
    let stopped = Instant::now();
    let pid = rustix::process::Pid::from_child(&holder);
    rustix::process::kill_process(pid, rustix::process::Signal::STOP).unwrap();
    wait_until_revoked(&address, 10).await;
    assert!(
        stopped.elapsed() >= SILENT_AFTER + GRACE,
        "{:?}",
        stopped.elapsed()
    );
    holder.kill().unwrap();
    holder.wait().unwrap();
}

#[cfg(target_os = "linux")] // For the socket filter.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `tests/full cluster` runs it"]
async fn lease_of_a_dead_host_is_revoked_after_the_silence_timeout() {
    use socket2::{SockFilter, SockRef};
    use tokio::io::copy_bidirectional;
    use tokio::net::{TcpListener, TcpStream};

    let cluster = cluster().await;
    let address = cluster.processes()[0].client_address();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let relay = listener.local_addr().unwrap().to_string();
    let mut socket = TcpStream::connect(&address).await.unwrap();
    let relaying = async {
        let (mut client, _) = listener.accept().await.unwrap();
        copy_bidirectional(&mut client, &mut socket).await
    };
    let keeping = async {
        grant_with_key(&address, 10).await;
        let mut holder = LeaseHolder::open(&relay).await;
        holder.renew(10).await;
        sleep(BIND_TIME).await;
        holder
    };
    let _holder = tokio::select! {
        holder = keeping => holder,
        ended = relaying => panic!("the connection ended: {ended:?}"),
    };
    // From here on the kernel drops every packet for this socket: the replica gets no response at all.
    let drop_all = SockFilter::new(u16::try_from(libc::BPF_RET | libc::BPF_K).unwrap(), 0, 0, 0);
    SockRef::from(&socket).attach_filter(&[drop_all]).unwrap();
    let died = Instant::now();
    wait_until_revoked(&address, 10).await;
    assert!(died.elapsed() >= SILENT_AFTER + GRACE, "{:?}", died.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `tests/full cluster` runs it"]
async fn a_replica_that_was_frozen_does_not_orphan_the_lease_of_a_client_that_moved_away() {
    let cluster = cluster().await;
    let followers = cluster.followers().await;
    let (frozen, other) = (followers[0], followers[1].client_address());
    let mut holder = start_holder_process(&frozen.client_address(), 10).await;
    frozen.pause().unwrap();
    // The client gives up on the connection and opens a stream elsewhere. Its next renewal is not due yet.
    holder.kill().unwrap();
    holder.wait().unwrap();
    let _moved = LeaseHolder::open(&other).await;
    sleep(Duration::from_secs(4)).await;
    frozen.resume().unwrap();
    wait_for_control_revocation(&other, 19).await;
    assert!(lease_exists(&other, 10).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `tests/full cluster` runs it"]
async fn holder_that_renews_once_or_reconnects_in_time_keeps_its_lease() {
    let cluster = cluster().await;
    let addresses: Vec<_> = cluster.seeds();
    // A single renewal, after which the stream and the connection close at once.
    grant_with_key(&addresses[0], 10).await;
    LeaseHolder::open(&addresses[0]).await.renew(10).await;
    // A holder that reconnects to another replica and renews one of its two leases.
    drop(LeaseHolder::bind(&addresses[1], &[11, 12]).await);
    let mut moved = LeaseHolder::open(&addresses[2]).await;
    moved.renew(11).await;
    // A holder that reconnects without renewing, as etcd's Go client does when no renewal is due.
    drop(LeaseHolder::bind(&addresses[1], &[13]).await);
    let silent = LeaseHolder::open(&addresses[2]).await;
    // A new stream counts as a reconnect of its host's holders. Wait, so that it cannot rescue lease 19.
    sleep(BIND_TIME).await;
    wait_for_control_revocation(&addresses[0], 19).await;
    for lease in 10..=13 {
        assert!(lease_exists(&addresses[0], lease).await, "{lease}");
    }
    drop((moved, silent));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `tests/full cluster` runs it"]
async fn stopping_or_killing_a_replica_orphans_no_lease() {
    let cluster = cluster().await;
    for (round, is_graceful) in [true, false].into_iter().enumerate() {
        let leases = 10 * i64::try_from(round + 1).unwrap();
        let followers = cluster.followers().await;
        let (victim, other) = (followers[0], followers[1].client_address());
        let holders = LeaseHolder::bind(&victim.client_address(), &[leases, leases + 1]).await;
        if is_graceful {
            victim.terminate().unwrap()
        } else {
            victim.kill().unwrap()
        }
        wait_for_exit(victim).await;
        wait_for_control_revocation(&other, leases + 9).await;
        for lease in [leases, leases + 1] {
            assert!(lease_exists(&other, lease).await, "{lease}");
        }
        drop(holders);
        cluster.restart(victim).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `tests/full cluster` runs it"]
async fn many_simultaneous_disconnects_count_as_a_network_fault_and_revoke_no_lease() {
    let cluster = cluster().await;
    let addresses = cluster.seeds();
    let leases = 10..15;
    let keep = |lease| {
        let address = &addresses[0];
        async move { LeaseHolder::bind(address, &[lease]).await }
    };
    let holders = futures_util::future::join_all(leases.clone().map(keep)).await;
    drop(holders);
    wait_for_control_revocation(&addresses[1], 19).await;
    for lease in leases {
        assert!(lease_exists(&addresses[1], lease).await, "{lease}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `tests/full cluster` runs it"]
async fn new_leader_learns_of_disconnects_and_reconnects_during_the_grace_period() {
    let cluster = cluster().await;
    let leader = cluster.leader().await;
    let followers = cluster.followers().await;
    let addresses = [followers[0].client_address(), followers[1].client_address()];
    let (disconnected, returning) = (
        LeaseHolder::bind(&addresses[0], &[10]).await,
        LeaseHolder::bind(&addresses[0], &[11, 12]).await,
    );
    drop((disconnected, returning));
    let mut returning = LeaseHolder::open(&addresses[1]).await;
    returning.renew(11).await;
    kill(leader).await;
    wait_until_revoked(&addresses[1], 10).await;
    wait_for_control_revocation(&addresses[1], 19).await;
    for lease in [11, 12] {
        assert!(lease_exists(&addresses[1], lease).await, "{lease}");
    }
    drop(returning);
}
