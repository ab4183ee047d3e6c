//! Fencing by `quorate proxy --fence-ttl`: the proxy's program never runs after its leases have ended, and
//! loses them early only to a standby.

use futures_util::future::join_all;
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::{
    AuthUserChangePasswordRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, PutRequest,
};
use rustix::process::{Signal, kill_process};
use tokio::time::sleep;
use tonic::Code;
use tonic::transport::Channel;

use super::auth::{enable_auth, login};
use super::candidate::{Candidate, FENCE_TTL, FENCED, Options, TTL_S, can_run, only_child};
use super::process::{Proxy, channel, free_address};
use super::program::is_running;
use super::{get, put, receive, watch, with_headers};
use crate::disaster::{path_text, replica_list, restore, run_for_json, run_quorate};
use crate::support::{TestCluster, WAIT, kill, test_dir};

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

/// Starts a cluster that revokes a disconnected client's lease after 800 ms. Fenced leases must be exempt.
async fn cluster(replicas: usize) -> TestCluster {
    TestCluster::start_with(replicas, |config| config.argument("--lease-orphan-grace=800ms")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_program_cannot_run_when_its_standby_takes_over_whichever_process_fails() {
    let cluster = cluster(1).await;
    let seeds = &cluster.seeds();
    let faults = [
        ("program", Signal::STOP),
        ("proxy", Signal::STOP),
        ("proxy", Signal::KILL),
        ("watchdog", Signal::KILL),
    ];
    join_all(faults.map(|(victim, signal)| async move {
        let role = &format!("{victim}/{}", signal.as_raw());
        let mut active = Candidate::start(seeds, Options { role, ..FENCED }).await;
        let standby = Candidate::start(seeds, Options { role, ..FENCED }).await;
        let child = only_child(active.program);
        let pid = match victim {
            "program" => active.program,
            "proxy" => active.proxy.pid(),
            _ => active.watchdog(),
        };
        kill_process(pid, signal).unwrap();
        WAIT.until("the takeover", async || standby.is_active().await)
            .await;
        assert!(!active.can_run() && !can_run(child), "{role}");
        active.proxy.signal(Signal::CONT);
        let code = SIGKILL_EXIT_CODE.filter(|_| (victim, signal) != ("proxy", Signal::KILL));
        assert_eq!(active.proxy.exited().await.code(), code, "{role}");
        assert!(!is_running(active.program), "{role}");
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_way_of_waiting_replaces_only_the_program_that_it_waits_for() {
    let cluster = cluster(3).await;
    let seeds = &cluster.seeds();
    // Another installation has an observer, but no standby.
    let lone = Candidate::start(seeds, FENCED).await;
    let _observer = watch(channel(&seeds[0]), FENCED.role, &[]).await;
    lone.proxy.signal(Signal::STOP);
    for (is_fenced, ways) in [(true, "watch txn get lock"), (false, "watch txn lock")] {
        join_all(ways.split(' ').map(|waits_by| async move {
            let role = &format!("{waits_by}/{is_fenced}");
            let options = Options {
                role,
                waits_by,
                ..FENCED
            };
            let active = Candidate::start(seeds, options).await;
            let standby = Candidate::start(seeds, Options { is_fenced, ..options }).await;
            active.proxy.signal(Signal::STOP);
            WAIT.until("the takeover", async || standby.is_active().await)
                .await;
            assert!(!active.can_run(), "{role}");
        }))
        .await;
    }
    assert!(!lone.can_run());
    lone.proxy.signal(Signal::CONT);
    WAIT.until("it can run", async || lone.can_run()).await;
    assert!(lone.is_active().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_ends_when_all_candidates_or_the_whole_store_are_paused() {
    let cluster = cluster(1).await;
    let active = Candidate::start(&cluster.seeds(), FENCED).await;
    let standby = Candidate::start(&cluster.seeds(), FENCED).await;
    for victims in [
        [standby.proxy.pid(), active.proxy.pid()],
        [standby.program, active.program],
    ] {
        victims
            .iter()
            .try_for_each(|pid| kill_process(*pid, Signal::STOP))
            .unwrap();
        sleep(FENCE_TTL * 2).await;
        victims
            .iter()
            .rev()
            .try_for_each(|pid| kill_process(*pid, Signal::CONT))
            .unwrap();
        WAIT.until("both can run", async || active.can_run() && standby.can_run())
            .await;
        // Let the watchdogs finish resuming, and the proxies see responses to their pings.
        sleep(FENCE_TTL / 2).await;
    }
    // The proxy alone must be able to suspend and resume the program.
    kill_process(active.watchdog(), Signal::STOP).unwrap();
    let (replica, child) = (&cluster.processes()[0], only_child(active.program));
    replica.pause().unwrap();
    for _ in 0..2 {
        for pid in [active.program, child, standby.program] {
            WAIT.until("it cannot run", async || !can_run(pid)).await;
            kill_process(pid, Signal::CONT).unwrap();
        }
    }
    sleep(FENCE_TTL).await;
    assert_eq!(active.proxy.metric("program_suspended").await, 1);
    replica.resume().unwrap();
    WAIT.until("all can run", async || {
        active.can_run() && can_run(child) && standby.can_run()
    })
    .await;
    kill_process(active.watchdog(), Signal::CONT).unwrap();
    assert!(active.is_active().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_suspended_program_is_killed_with_its_proxy_or_after_twice_its_ttl() {
    let cluster = cluster(1).await;
    let mut candidates = Vec::new();
    for (signal, ttl_s) in [
        (Signal::TERM, TTL_S),
        (Signal::KILL, TTL_S),
        (Signal::STOP, 4),
        (Signal::CONT, 4),
    ] {
        candidates.push((
            signal,
            Candidate::start(&cluster.seeds(), Options { ttl_s, ..FENCED }).await,
        ));
    }
    cluster.processes()[0].pause().unwrap();
    for (signal, candidate) in &candidates {
        WAIT.until("it cannot run", async || !candidate.can_run()).await;
        candidate.proxy.signal(*signal);
    }
    for (_, candidate) in &candidates {
        WAIT.until("the program ends", async || !is_running(candidate.program))
            .await;
    }
    assert_eq!(candidates[0].1.proxy.exited().await.code(), SIGKILL_EXIT_CODE);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_program_outlives_its_login_but_not_a_revocation() {
    let cluster = cluster(1).await;
    let direct = channel(&cluster.seeds()[0]);
    let mut fenced = Candidate::start(&cluster.seeds(), Options { ttl_s: 4, ..FENCED }).await;
    enable_auth(direct.clone()).await;
    sleep(FENCE_TTL * 2).await;
    let mut leases = LeaseClient::new(direct.clone());
    let renewal = futures_util::stream::iter([LeaseKeepAliveRequest { id: fenced.lease }]);
    let guessed = leases
        .lease_keep_alive(with_headers(renewal, &[("quorate-lease-secret", "0")]))
        .await;
    assert!(guessed.unwrap().into_inner().message().await.is_err());
    assert!(is_running(fenced.program));

    let token = login(direct, "root").await;
    let revoke = with_headers(LeaseRevokeRequest { id: fenced.lease }, &[("token", &token)]);
    leases.lease_revoke(revoke).await.unwrap();
    assert_eq!(fenced.proxy.exited().await.code(), SIGKILL_EXIT_CODE);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_after_the_end_of_a_session_commits_only_without_a_fence() {
    let cluster = cluster(1).await;
    let direct = channel(&cluster.seeds()[0]);
    // With this TTL, the write arrives long before a heartbeat notices the revocation.
    for (flag, is_kept, commits) in [
        ("--fence-ttl=60s", true, false),
        ("--fence-ttl=60s", false, true),
        ("--log=info", true, true),
    ] {
        let proxy = Proxy::spawn(free_address(), &cluster.seeds(), &[flag, "--", "sleep", "600"])
            .ready()
            .await;
        let (channel, key) = (proxy.channel(), format!("{flag} {is_kept}"));
        let id = if is_kept {
            grant_and_renew(&channel, TTL_S, &[]).await
        } else {
            let granted = LeaseClient::new(channel.clone())
                .lease_grant(LeaseGrantRequest { id: 0, ttl: TTL_S })
                .await;
            granted.unwrap().into_inner().id
        };
        let mut kv = KvClient::new(channel);
        let unknown_lease = kv
            .put(PutRequest {
                lease: 1,
                ..put(&key)
            })
            .await;
        assert_eq!(unknown_lease.unwrap_err().code(), Code::NotFound);
        LeaseClient::new(direct.clone())
            .lease_revoke(LeaseRevokeRequest { id })
            .await
            .unwrap();
        let is_acknowledged = kv.put(put(&key)).await.is_ok();
        assert_eq!(
            (is_acknowledged, get(&direct, &key).await.is_some()),
            (commits, commits),
            "{key}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_that_the_program_revokes_or_lets_expire_does_not_kill_it() {
    let (cluster, directory) = (cluster(1).await, test_dir());
    let direct = &cluster.seeds()[0];
    enable_auth(channel(direct)).await;
    let stop = directory.path().join("stop");
    let script = format!("until [ -e {} ]; do sleep 0.1; done; exit 7", stop.display());
    let flag = format!("--fence-ttl={FENCE_TTL:?}");
    let mut proxy = Proxy::spawn(
        free_address(),
        &cluster.seeds(),
        &[&flag, "--", "sh", "-c", &script],
    )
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
    // This invalidates the token with which the leases were granted.
    let change = AuthUserChangePasswordRequest {
        name: "root".to_owned(),
        password: "root".to_owned(),
        ..Default::default()
    };
    AuthClient::new(channel.clone())
        .user_change_password(with_headers(change, &headers))
        .await
        .unwrap();
    let token = login(channel.clone(), "root").await;
    let headers = [("token", token.as_str())];
    WAIT.until("the lease expires", async || {
        !lease_exists(direct, expiring, &headers).await
    })
    .await;
    sleep(FENCE_TTL).await;
    assert!(lease_exists(direct, kept, &headers).await);
    std::fs::write(stop, "").unwrap();
    assert_eq!(proxy.exited().await.code(), Some(7));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_that_brings_its_lease_back_kills_the_program() {
    let (cluster, directory) = (cluster(1).await, test_dir());
    let (seeds, backup) = (cluster.seeds(), directory.path().join("backup"));
    let mut fenced = Candidate::start(&seeds, FENCED).await;
    run_for_json(&["snapshot", "save", path_text(&backup), "--seeds", &seeds[0]]);
    let replica = &cluster.processes()[0];
    kill(replica).await;
    restore(&backup, replica, &replica_list(cluster.processes()));
    replica.start().unwrap();
    assert_eq!(fenced.proxy.exited().await.code(), SIGKILL_EXIT_CODE);
    assert!(lease_exists(&seeds[0], fenced.lease, &[]).await);

    let successor = Candidate::start(&seeds, FENCED).await;
    WAIT.until("the takeover", async || successor.is_active().await)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_stays_fenced_if_its_revocation_fails() {
    let cluster = cluster(1).await;
    let fenced = Candidate::start(&cluster.seeds(), FENCED).await;
    enable_auth(channel(&cluster.seeds()[0])).await;
    let mut leases = LeaseClient::new(fenced.proxy.channel());
    assert!(
        leases
            .lease_revoke(LeaseRevokeRequest { id: fenced.lease })
            .await
            .is_err()
    );
    cluster.processes()[0].pause().unwrap();
    WAIT.until("it cannot run", async || !fenced.can_run()).await;
}

/// Waits until the metric and the command agree on `want`.
async fn wait_for_standby(seed: &str, active: &Candidate, want: bool) {
    let row = format!(
        r#"{{"lease":"{:x}","fence_ttl_ms":3000,"has_standby":{want},"keys":["active","#,
        active.lease
    );
    WAIT.until("the standby's state", async || {
        let listed = || run_quorate(&["fence", "list", "--seeds", seed, "--output", "json"]).stdout;
        active.proxy.metric("program_has_standby").await == u64::from(want)
            && String::from_utf8_lossy(&listed()).contains(&row)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_declared_standby_counts_only_after_it_has_read_the_key_and_while_it_responds() {
    let cluster = cluster(1).await;
    let seeds = &cluster.seeds();
    let polling = Options {
        waits_by: "range",
        ..FENCED
    };
    let declared = Options {
        standby_for: Some("unused,active"),
        ..polling
    };
    let active = Candidate::start(seeds, declared).await;
    let undeclared = Candidate::start(seeds, polling).await;
    let _reads_another_key = Candidate::start(
        seeds,
        Options {
            role: "other",
            ..declared
        },
    )
    .await;
    sleep(FENCE_TTL / 3).await;
    wait_for_standby(&seeds[0], &active, false).await;
    drop(undeclared);

    let standby = Candidate::start(seeds, declared).await;
    wait_for_standby(&seeds[0], &active, true).await;
    kill_process(standby.program, Signal::STOP).unwrap();
    wait_for_standby(&seeds[0], &active, false).await;
    active.proxy.signal(Signal::STOP);
    sleep(FENCE_TTL + FENCE_TTL / 3).await;
    assert!(active.is_active().await);
    kill_process(standby.program, Signal::CONT).unwrap();
    WAIT.until("the takeover", async || standby.is_active().await)
        .await;
    assert!(!active.can_run());
}
