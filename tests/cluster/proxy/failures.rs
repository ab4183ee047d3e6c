//! Clients behind the proxy do not notice replica failures.

use std::time::Duration;

use quorate_api::etcdserverpb::cluster_client::ClusterClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::{CompactionRequest, MemberListRequest, WatchResponse};
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::process::{Proxy, channel, free_address, send_http};
use super::traffic::Traffic;
use super::{current_replica, pause_current_replica, put, receive, watch, with_headers};
use crate::support::{LONG_TIMEOUT, TestCluster, kill, terminate, wait_for_exit};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_call_fails_while_replicas_are_killed_frozen_and_stopped() {
    let cluster = TestCluster::start(3).await;
    // The proxy has to discover the other replicas.
    let proxy = Proxy::start(&cluster.seeds()[..1]).await;
    let traffic = Traffic::start(&proxy).await;
    for fault in ["kill", "freeze", "stop"] {
        for hits_leader in [false, true] {
            let victim = if hits_leader {
                cluster.leader().await
            } else {
                current_replica(&cluster, &proxy).await
            };
            match fault {
                "kill" => victim.kill().unwrap(),
                "freeze" => victim.pause().unwrap(),
                _ => victim.terminate().unwrap(),
            }
            proxy.wait_for_switch_from(victim.node().0).await;
            traffic.progress().await;
            if fault == "freeze" {
                victim.resume().unwrap();
            } else {
                wait_for_exit(victim).await;
                victim.start().unwrap();
            }
            cluster.ready(LONG_TIMEOUT).await.unwrap();
            traffic.progress().await;
        }
    }
    traffic.check(&proxy).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quiet_watch_survives_a_compaction_and_a_replica_switch() {
    let cluster = TestCluster::start(3).await;
    let proxy = Proxy::start(&cluster.seeds()).await;
    let mut kv = KvClient::new(proxy.channel());
    let mut quiet_watch = watch(proxy.channel(), "quiet", &[]).await;
    let mut revision = 0;
    for _ in 0..5 {
        let written = kv.put(put("busy")).await.unwrap();
        revision = written.into_inner().header.unwrap().revision;
    }
    let physical = false;
    kv.compact(CompactionRequest { revision, physical })
        .await
        .unwrap();
    // Wait for four of the intervals at which the proxy requests watch progress.
    sleep(Duration::from_secs(2)).await;
    pause_current_replica(&cluster, &proxy).await;
    kv.put(put("quiet")).await.unwrap();
    let response = receive(&mut quiet_watch).await;
    assert_eq!(response.events.len(), 1, "{response:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_and_a_replica_that_stop_tell_an_idle_watch_where_to_resume() {
    let cluster = TestCluster::start(1).await;
    let proxy = Proxy::start(&cluster.seeds()).await;
    let direct = channel(&cluster.seeds()[0]);
    let through_proxy = watch(proxy.channel(), "idle", &[]).await;
    let at_replica = watch(direct.clone(), "idle", &[]).await;
    let mut kv = KvClient::new(direct);
    kv.put(put("busy")).await.unwrap();
    let written = kv.put(put("busy")).await.unwrap();
    let (revision, physical) = (written.into_inner().header.unwrap().revision, false);
    kv.compact(CompactionRequest { revision, physical })
        .await
        .unwrap();
    // Wait for four of the intervals at which the proxy requests watch progress.
    sleep(Duration::from_secs(2)).await;
    let expect_progress_and_end = async |mut stream| {
        let progress: WatchResponse = receive(&mut stream).await;
        assert_eq!(
            (progress.header.unwrap().revision, progress.events.len()),
            (revision, 0)
        );
        assert_eq!(
            stream.message().await.unwrap_err().message(),
            "etcdserver: server stopped"
        );
    };
    proxy.signal(Signal::TERM);
    expect_progress_and_end(through_proxy).await;
    terminate(&cluster.processes()[0]).await;
    expect_progress_and_end(at_replica).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quorum_only_streams_that_require_a_leader_end() {
    let cluster = TestCluster::start(3).await;
    let probes = free_address();
    let proxy = Proxy::spawn(free_address(), &cluster.seeds(), &["--http", &probes])
        .ready()
        .await;
    let mut ordinary_watch = watch(proxy.channel(), "key", &[]).await;
    let mut requires_leader = watch(proxy.channel(), "key", &[("hasleader", "true")]).await;
    for process in cluster.processes() {
        kill(process).await;
    }
    let error = timeout(LONG_TIMEOUT, requires_leader.message())
        .await
        .unwrap()
        .unwrap_err();
    assert_eq!(error.message(), "etcdserver: no leader");
    assert!(send_http(&probes, "GET /readyz", "").await.contains(" 503 "));
    assert!(send_http(&probes, "GET /livez", "").await.contains(" 200 "));
    assert!(
        send_http(&probes, "POST /v3/kv/range", "{}")
            .await
            .contains(" 404 ")
    );

    let mut kv = KvClient::new(proxy.channel());
    let pending_put =
        tokio::spawn(async move { kv.put(with_headers(put("key"), &[("grpc-timeout", "60S")])).await });
    for process in cluster.processes() {
        process.start().unwrap();
    }
    pending_put.await.unwrap().unwrap();
    assert_eq!(receive(&mut ordinary_watch).await.events.len(), 1);
    proxy.wait_for_readiness(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_member_list_names_only_the_proxy() {
    let cluster = TestCluster::start(3).await;
    let proxy = Proxy::start(&cluster.seeds()).await;
    let url = format!("http://{}", proxy.address);
    let list = ClusterClient::new(proxy.channel())
        .member_list(MemberListRequest::default())
        .await;
    let members = list.unwrap().into_inner().members;
    let urls = members.into_iter().flat_map(|member| member.client_ur_ls);
    assert_eq!(Vec::from_iter(urls), [url.as_str(); 3]);
    let list = send_http(&proxy.address, "POST /v3/cluster/member/list", "{}").await;
    assert_eq!(
        list.matches(&format!(r#""clientURLs":["{url}"]"#)).count(),
        3,
        "{list}"
    );
}
