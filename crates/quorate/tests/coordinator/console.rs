//! Tests the web console's files and status JSON. `tests/console` checks the page in a browser.

use std::collections::BTreeSet;
use std::time::Instant;

use quorate_api::etcdserverpb::LeaseGrantRequest;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::v1;
use quorate_client::Worker;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::cluster::{Cluster, LONG_TIMEOUT, WAIT, collection, rpc};
use crate::etcd;
use crate::http::get;
use crate::login::{PASSWORD, client_as, enable_auth};
use crate::tls::TestCa;

async fn fetch_json(address: &str) -> Value {
    let page = get(address, "/console.json").await;
    assert_eq!(page.code, 200, "{}", page.body);
    serde_json::from_str(&page.body).unwrap()
}

async fn wait_for_json(address: &str, what: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    WAIT.until(what, || async {
        Some(fetch_json(address).await).filter(&is_wanted)
    })
    .await
}

fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap()
}

fn member(status: &Value, number: usize) -> &Value {
    let mut members = list(&status["members"]).iter();
    members
        .find(|member| member["name"] == format!("r{number}"))
        .unwrap()
}

fn all_have_reported(status: &Value) -> bool {
    list(&status["members"])
        .iter()
        .all(|member| member["contact"] == "reported")
}

fn has_warning(status: &Value, problem: &str) -> bool {
    let mut warnings = list(&status["warnings"]).iter();
    warnings.any(|warning| warning["problem"].as_str().unwrap().contains(problem))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_page_loads_only_its_own_files_under_a_strict_content_security_policy() {
    let cluster = Cluster::start(1).await;
    let address = cluster.http_address(0);
    let (mut seen, mut next) = (BTreeSet::new(), vec!["/".to_owned()]);
    while let Some(path) = next.pop() {
        let page = get(address, &path).await;
        assert_eq!(page.code, 200, "{path}");
        for header in [
            "default-src 'none'",
            "trusted-types 'none'",
            "x-content-type-options: nosniff",
        ] {
            assert!(page.head.contains(header), "{path} lacks {header}: {}", page.head);
        }
        let text = page.body.replace("http://www.w3.org/2000/svg", "");
        assert!(!text.contains("://") && !text.contains("innerHTML"), "{path}");
        let quoted = text.split('"');
        let files = quoted.filter_map(|word| word.strip_prefix("console/").or(word.strip_prefix("./")));
        next.extend(
            files
                .map(|file| format!("/console/{file}"))
                .filter(|path| seen.insert(path.clone())),
        );
    }
    assert!(
        seen.contains("/console/charts.js") && seen.contains("/console/style.css"),
        "{seen:?}"
    );
    assert_eq!(get(address, "/console/other.js").await.code, 404);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_replica_shows_all_members_a_failover_and_the_loss_of_quorum() {
    let mut cluster = Cluster::start(3).await;
    cluster.wait_until_idle().await;
    let leader = cluster.transfer_leadership().await;
    let (viewer, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let node = cluster.node_id(leader);

    // Only the new leader knows the phases of the leader change, and only `other` gets requests.
    let address = cluster.http_address(viewer);
    let status = WAIT
        .until("the reports of the peers arrive", || async {
            let put = etcd::put("k", "");
            rpc(KvClient::new(cluster.channel(other)).put(put)).await;
            let status = fetch_json(address).await;
            // A sample is an array of metric values for the graphs. Column 1 is the request rate.
            let has_requests = |sample: &Value| sample[1].as_f64() > Some(0.0) && sample[4].is_u64();
            let has_load = list(&member(&status, other)["samples"]).iter().any(has_requests);
            (has_load && all_have_reported(&status)).then_some(status)
        })
        .await;
    assert_eq!(status["served_by"], cluster.node_id(viewer));
    assert_eq!(status["voters"], 3);
    assert_eq!(status["working_voters"], 3);
    assert!(
        list(&member(&status, viewer)["samples"])
            .iter()
            .all(|sample| sample[1] == 0.0)
    );
    assert_eq!(list(&member(&status, other)["report"]["links"]).len(), 2);
    let mut changes = list(&status["leader_changes"]).iter();
    let transfer = changes.find(|change| change["reason"] == "transfer").unwrap();
    assert_eq!(transfer["leader"], format!("r{leader}"));
    assert_eq!(list(&transfer["phases"]).last().unwrap()["until"], "first_commit");

    cluster.stop_replica(leader).await;
    let is_replaced = |status: &Value| status["leader"].is_u64() && status["leader"] != node;
    let status = wait_for_json(cluster.http_address(viewer), "another replica leads", is_replaced).await;
    assert_eq!(member(&status, leader)["contact"], "unreachable");
    let unreachable = format!("r{leader} is unreachable");
    assert!(has_warning(&status, &unreachable), "{status}");

    cluster.stop_replica(other).await;
    let status = wait_for_json(cluster.http_address(viewer), "there is no leader", |status| {
        status["leader"].is_null()
    })
    .await;
    assert!(has_warning(&status, "no working leader"), "{status}");
    assert_eq!(status["working_voters"], 1);
    assert!(
        !list(&member(&status, other)["samples"]).is_empty(),
        "the samples of a stopped replica are kept"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_has_not_joined_shows_what_it_waits_for() {
    let mut cluster = Cluster::start(1).await;
    let number = cluster.reserve_member().await;
    cluster.stop_replica(0).await;
    cluster.start_joining(number).await;
    let status = fetch_json(cluster.http_address(number)).await;
    assert_eq!(member(&status, number)["role"], "forming");
    assert!(status["data"].is_null() && status["leader"].is_null(), "{status}");
    let not_joined = "r1 is not part of a cluster yet";
    assert!(has_warning(&status, not_joined), "{status}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_are_never_shown_and_names_are_hidden_if_login_is_required() {
    let cluster = Cluster::configured(3, |number, builder| builder.require_login(number == 0)).await;
    cluster.wait_until_idle().await;
    let client = client_as(&cluster, "root", PASSWORD);
    let put = etcd::put("private-key", "private-value");
    rpc(KvClient::new(cluster.channel(1)).put(put)).await;
    let grant = LeaseGrantRequest { ttl: 600, id: 0 };
    rpc(LeaseClient::new(cluster.channel(1)).lease_grant(grant)).await;
    enable_auth(&cluster).await;
    client
        .root()
        .create_collection(collection("classified_books"))
        .await
        .unwrap();
    let worker = Worker::builder(
        &client,
        v1::WorkerKind::DataNode,
        "classified-worker",
        "classified-host:1",
    )
    .on_assign(|_, _| async { Ok(()) });
    let _worker = worker.start().await.unwrap();
    let campaign = client.roles().campaign("classified-role", "classified-candidate");
    let _candidate = campaign.start().await.unwrap();

    let is_complete = |status: &Value| {
        let worker = &status["workers"]["rows"][0];
        worker["holds"][0].is_object()
            && worker["connected"] == true
            && status["roles"]["rows"][0]["holder"].is_object()
    };
    let with_names = wait_for_json(cluster.http_address(1), "work and role are held", is_complete).await;
    let (worker, role) = (&with_names["workers"]["rows"][0], &with_names["roles"]["rows"][0]);
    assert_eq!(
        (&worker["name"], &worker["address"]),
        (&json!("classified-worker"), &json!("classified-host:1"))
    );
    assert_eq!(worker["collections"], json!(["classified_books"]));
    assert_eq!(
        (&role["name"], &role["holder"]["name"]),
        (&json!("classified-role"), &json!("classified-candidate"))
    );

    let without_names = wait_for_json(cluster.http_address(0), "replica 0 shows both", is_complete).await;
    assert!(
        !without_names.to_string().contains("classified"),
        "{without_names}"
    );
    assert_eq!(
        (&with_names["names_hidden"], &without_names["names_hidden"]),
        (&json!(false), &json!(true))
    );
    for (number, has_names) in [(0, false), (1, true)] {
        let metrics = get(cluster.http_address(number), "/metrics").await.body;
        assert_eq!(metrics.contains("classified"), has_names, "{metrics}");
        assert!(metrics.contains("quorate_roles_vacant 0"), "{metrics}");
    }
    for status in [with_names, without_names] {
        assert_eq!(
            (&status["data"]["keys"], &status["data"]["leases"]),
            (&json!(1), &json!(1))
        );
        assert_eq!(status["workers"]["rows"][0]["holds"][0]["kind"], "data channel");
        assert!(!status.to_string().contains("private"), "{status}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_report_over_tls_and_names_are_hidden_if_clients_need_certificates() {
    let (replicas, clients) = (TestCa::new("replicas"), TestCa::new("clients"));
    let files = replicas.replica(Some(&clients.issue("any")));
    let cluster = Cluster::start_with_tls(3, Some(files)).await;
    let status = wait_for_json(cluster.http_address(0), "all replicas report", all_have_reported).await;
    assert_eq!(
        (list(&status["members"]).len(), &status["names_hidden"]),
        (3, &json!(true))
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_json_is_built_once_per_second_and_lists_at_most_50_workers() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client().with_deadline(LONG_TIMEOUT);
    let mut workers = Vec::new();
    for number in 0..60 {
        let worker = Worker::builder(&client, v1::WorkerKind::Proxy, format!("p{number}"), "host:1");
        workers.push(worker.start().await.unwrap());
    }
    let address = cluster.http_address(0);

    let (began, mut browsers) = (Instant::now(), JoinSet::new());
    for _ in 0..20 {
        let address = address.to_owned();
        browsers.spawn(async move { [fetch_json(&address).await, fetch_json(&address).await] });
    }
    let pages = browsers.join_all().await.concat();
    let build_times: BTreeSet<_> = pages.iter().map(|page| page["now_unix_ms"].as_u64()).collect();
    assert!(
        build_times.len() as u64 <= began.elapsed().as_secs() + 1,
        "{build_times:?}"
    );
    assert_eq!(pages[0]["workers"]["total"], 60);
    assert_eq!(list(&pages[0]["workers"]["rows"]).len(), 50);
    cluster.stop().await;
}
