//! Fencing by `quorate proxy --fence-ttl`: the proxy's child program is killed before its leases end.

use std::time::Duration;

use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::{
    AuthRoleAddRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
    PutRequest,
};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;
use tonic::Code;
use tonic::transport::Channel;

use super::auth::{enable_auth, login};
use super::process::{Proxy, channel, free_address};
use super::program::{HOLDER_ADDRESS_VAR, is_running};
use super::{get, pause_current_replica, put, receive, with_headers};
use crate::support::{TestCluster, test_dir, wait_until};

/// The TTL that the proxy really gives each lease. It is long enough not to expire on a busy machine.
const FENCE_TTL: Duration = Duration::from_secs(6);
/// The TTL that the program requests. It is longer than any test waits.
const TTL_S: i64 = 600;
const SIGKILL_EXIT_CODE: Option<i32> = Some(128 + 9);

async fn grant_and_renew(channel: &Channel, ttl: i64, headers: &[(&'static str, &str)]) -> i64 {
    let mut leases = LeaseClient::new(channel.clone());
    let grant = with_headers(LeaseGrantRequest { id: 0, ttl }, headers);
    let granted = leases.lease_grant(grant).await.unwrap().into_inner();
    let renewal = futures_util::stream::iter([LeaseKeepAliveRequest { id: granted.id }]);
    let renewed = leases.lease_keep_alive(with_headers(renewal, headers)).await;
    let renewed = receive(&mut renewed.unwrap().into_inner()).await;
    assert_eq!((granted.ttl, renewed.ttl), (ttl, ttl));
    granted.id
}

async fn lease_exists(address: &str, id: i64, headers: &[(&'static str, &str)]) -> bool {
    let request = with_headers(LeaseTimeToLiveRequest { id, keys: false }, headers);
    let time = LeaseClient::new(channel(address))
        .lease_time_to_live(request)
        .await;
    time.unwrap().into_inner().ttl >= 0
}

/// The child program that the other tests start. `tests/full` skips this test by its name.
#[tokio::test]
#[ignore = "other tests start it as a process"]
async fn keeps_a_lease_until_it_is_killed() {
    let channel = channel(&std::env::var(HOLDER_ADDRESS_VAR).unwrap());
    let request = PutRequest {
        lease: grant_and_renew(&channel, TTL_S, &[]).await,
        value: std::process::id().to_string().into(),
        ..put("active")
    };
    KvClient::new(channel.clone()).put(request).await.unwrap();
    std::future::pending::<()>().await;
}

fn spawn_fencing_proxy(cluster: &TestCluster, address: String, program: &[&str]) -> Proxy {
    let flag = format!("--fence-ttl={FENCE_TTL:?}");
    Proxy::spawn(address, &cluster.seeds(), &[&[&flag, "--"], program].concat())
}

/// A child program of the proxy that holds the key `active`.
struct FencedProgram {
    proxy: Proxy,
    program: Pid,
    lease: i64,
}

impl FencedProgram {
    async fn start(cluster: &TestCluster) -> Self {
        let (address, test_program) = (free_address(), std::env::current_exe().unwrap());
        let address_variable = format!("{HOLDER_ADDRESS_VAR}={address}");
        let test = "proxy::fence::keeps_a_lease_until_it_is_killed";
        let program = [
            "env",
            &address_variable,
            test_program.to_str().unwrap(),
            "--exact",
            test,
            "--ignored",
        ];
        let proxy = spawn_fencing_proxy(cluster, address, &program);
        let direct = channel(&cluster.seeds()[0]);
        wait_until(async || get(&direct, "active").await.is_some()).await;
        let key = get(&direct, "active").await.unwrap();
        let pid = str::from_utf8(&key.value).unwrap().parse().unwrap();
        Self {
            proxy,
            program: Pid::from_raw(pid).unwrap(),
            lease: key.lease,
        }
    }

    /// Returns the proxy's only child: the watchdog, which runs the program and kills it if the proxy fails.
    fn watchdog(&self) -> Pid {
        let proxy = self.proxy.pid().as_raw_pid();
        let children = std::fs::read_to_string(format!("/proc/{proxy}/task/{proxy}/children"));
        Pid::from_raw(children.unwrap().trim().parse().unwrap()).unwrap()
    }
}

/// Starts a cluster that revokes a disconnected client's lease after 800 ms. Fenced leases must be exempt.
async fn cluster(replicas: usize) -> TestCluster {
    TestCluster::start_with(replicas, |config| config.argument("--lease-orphan-grace=800ms")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_program_is_dead_when_its_lease_ends_whichever_process_fails() {
    let cluster = cluster(1).await;
    let direct = channel(&cluster.seeds()[0]);
    for (victim, signal) in [
        ("program", Signal::STOP),
        ("proxy", Signal::STOP),
        ("proxy", Signal::KILL),
        ("watchdog", Signal::KILL),
    ] {
        let mut fenced = FencedProgram::start(&cluster).await;
        let pid = match victim {
            "program" => fenced.program,
            "proxy" => fenced.proxy.pid(),
            _ => fenced.watchdog(),
        };
        kill_process(pid, signal).unwrap();
        wait_until(async || get(&direct, "active").await.is_none()).await;
        assert!(!is_running(fenced.program), "{victim} {signal:?}");
        fenced.proxy.signal(Signal::CONT);
        let code = SIGKILL_EXIT_CODE.filter(|_| (victim, signal) != ("proxy", Signal::KILL));
        assert_eq!(fenced.proxy.exited().await.code(), code, "{victim} {signal:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_program_survives_one_failed_replica_but_not_two_even_with_a_frozen_watchdog() {
    let cluster = cluster(3).await;
    let mut fenced = FencedProgram::start(&cluster).await;
    let paused = pause_current_replica(&cluster, &fenced.proxy).await;
    sleep(FENCE_TTL * 3 / 2).await;
    assert!(is_running(fenced.program));
    assert!(lease_exists(&fenced.proxy.address, fenced.lease, &[]).await);

    kill_process(fenced.watchdog(), Signal::STOP).unwrap();
    let mut others = cluster.processes().iter();
    others
        .find(|other| other.node() != paused.node())
        .unwrap()
        .pause()
        .unwrap();
    assert_eq!(fenced.proxy.exited().await.code(), SIGKILL_EXIT_CODE);
    assert!(!is_running(fenced.program));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_program_is_killed_if_another_client_revokes_its_lease() {
    let cluster = cluster(1).await;
    let mut fenced = FencedProgram::start(&cluster).await;
    let mut leases = LeaseClient::new(channel(&cluster.seeds()[0]));
    leases
        .lease_revoke(LeaseRevokeRequest { id: fenced.lease })
        .await
        .unwrap();
    assert_eq!(fenced.proxy.exited().await.code(), SIGKILL_EXIT_CODE);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_that_the_program_revokes_or_lets_expire_does_not_kill_it() {
    let (cluster, directory) = (cluster(1).await, test_dir());
    let direct = &cluster.seeds()[0];
    enable_auth(channel(direct)).await;
    let stop = directory.path().join("stop");
    let script = format!("until [ -e {} ]; do sleep 0.1; done; exit 7", stop.display());
    let mut proxy = spawn_fencing_proxy(&cluster, free_address(), &["sh", "-c", &script])
        .ready()
        .await;
    let channel = proxy.channel();
    let token = login(channel.clone(), "root").await;
    let headers = [("token", token.as_str())];
    let mut leases = LeaseClient::new(channel.clone());
    let with_own_id = leases.lease_grant(with_headers(LeaseGrantRequest { id: 1, ttl: TTL_S }, &headers));
    assert_eq!(with_own_id.await.unwrap_err().code(), Code::InvalidArgument);

    let kept = grant_and_renew(&channel, TTL_S, &headers).await;
    let id = grant_and_renew(&channel, TTL_S, &headers).await;
    leases
        .lease_revoke(with_headers(LeaseRevokeRequest { id }, &headers))
        .await
        .unwrap();
    let expiring = grant_and_renew(&channel, 2, &headers).await;
    // Adding a role must not invalidate the token with which the proxy renews the leases.
    let role = with_headers(
        AuthRoleAddRequest {
            name: "new".to_owned(),
        },
        &headers,
    );
    AuthClient::new(channel.clone()).role_add(role).await.unwrap();
    wait_until(async || !lease_exists(direct, expiring, &headers).await).await;
    sleep(FENCE_TTL).await;
    assert!(lease_exists(direct, kept, &headers).await);
    std::fs::write(stop, "").unwrap();
    assert_eq!(proxy.exited().await.code(), Some(7));
}
