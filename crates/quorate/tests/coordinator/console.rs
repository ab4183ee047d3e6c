//! Tests the web console's files and status JSON. `tests/console` checks the page in a browser.

use std::collections::BTreeSet;
use std::time::Instant;

use quorate::Coordinator;
use quorate_api::etcdserverpb::LeaseGrantRequest;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::v1;
use quorate_client::Worker;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::cluster::{Cluster, LONG_TIMEOUT, collection, rpc, until};
use crate::etcd;
use crate::http::get;
use crate::tls::TestCa;

async fn fetch_json(address: &str) -> Value {
    let page = get(address, "/console.json").await;
    assert_eq!(page.code, 200, "{}", page.body);
    serde_json::from_str(&page.body).unwrap()
}

async fn wait_for_json(at: &Coordinator, what: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    let address = at.http_address().unwrap();
    until(what, || async {
        Some(fetch_json(address).await).filter(&is_wanted)
    })
    .await
}

fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap()
}

fn member(view: &Value, number: usize) -> &Value {
    let mut members = list(&view["members"]).iter();
    members
        .find(|member| member["name"] == format!("r{number}"))
        .unwrap()
}

fn all_have_reported(view: &Value) -> bool {
    list(&view["members"])
        .iter()
        .all(|member| member["contact"] == "reported")
}

fn warns(view: &Value, problem: &str) -> bool {
    let mut warnings = list(&view["warnings"]).iter();
    warnings.any(|warning| warning["problem"].as_str().unwrap().contains(problem))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_page_loads_only_its_own_files_under_a_strict_content_security_policy() {
    let cluster = Cluster::start(1).await;
    let address = cluster.at(0).http_address().unwrap();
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
    cluster.settled().await;
    let leader = cluster.transfer().await;
    let (viewer, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let node = cluster.node(leader);

    // Only the new leader knows the phases of the leader change, and only `other` gets requests.
    let address = cluster.at(viewer).http_address().unwrap();
    let view = until("the reports of the peers arrive", || async {
        let put = etcd::put("k", "");
        rpc(KvClient::new(cluster.channel(other)).put(put)).await;
        let view = fetch_json(address).await;
        // A sample is an array of metric values for the graphs. Column 1 is the request rate.
        let is_busy = |sample: &Value| sample[1].as_f64() > Some(0.0) && sample[4].is_u64();
        let has_load = list(&member(&view, other)["samples"]).iter().any(is_busy);
        (has_load && all_have_reported(&view)).then_some(view)
    })
    .await;
    assert_eq!(view["served_by"], cluster.node(viewer));
    assert_eq!((&view["voters"], &view["working_voters"]), (&json!(3), &json!(3)));
    assert!(
        list(&member(&view, viewer)["samples"])
            .iter()
            .all(|sample| sample[1] == 0.0)
    );
    assert_eq!(list(&member(&view, other)["report"]["links"]).len(), 2);
    let mut changes = list(&view["leader_changes"]).iter();
    let transfer = changes.find(|change| change["reason"] == "transfer").unwrap();
    assert_eq!(transfer["leader"], format!("r{leader}"));
    assert_eq!(list(&transfer["phases"]).last().unwrap()["until"], "first_commit");

    cluster.stop_one(leader).await;
    let is_replaced = |view: &Value| view["leader"].is_u64() && view["leader"] != node;
    let view = wait_for_json(cluster.at(viewer), "another replica leads", is_replaced).await;
    assert_eq!(member(&view, leader)["contact"], "unreachable");
    assert!(
        warns(&view, &format!("r{leader} is unreachable")),
        "{}",
        view["warnings"]
    );

    cluster.stop_one(other).await;
    let view = wait_for_json(cluster.at(viewer), "there is no leader", |view| {
        view["leader"].is_null()
    })
    .await;
    assert!(warns(&view, "no working leader"), "{}", view["warnings"]);
    assert_eq!(view["working_voters"], 1);
    assert!(
        !list(&member(&view, other)["samples"]).is_empty(),
        "the samples of a stopped replica are kept"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_has_not_joined_shows_what_it_waits_for() {
    let mut cluster = Cluster::start(1).await;
    let number = cluster.reserve_member().await;
    cluster.stop_one(0).await;
    cluster.start_joining(number).await;
    let view = fetch_json(cluster.at(number).http_address().unwrap()).await;
    assert_eq!(member(&view, number)["role"], "forming");
    assert!(view["data"].is_null() && view["leader"].is_null(), "{view}");
    assert!(warns(&view, "r1 is not part of a cluster yet"), "{view}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_are_never_shown_and_names_are_hidden_if_login_is_required() {
    let cluster = Cluster::configured(3, |number, builder| builder.require_login(number == 0)).await;
    cluster.settled().await;
    let client = cluster.client().with_deadline(LONG_TIMEOUT);
    let put = etcd::put("private-key", "private-value");
    rpc(KvClient::new(cluster.channel(1)).put(put)).await;
    let grant = LeaseGrantRequest { ttl: 600, id: 0 };
    rpc(LeaseClient::new(cluster.channel(1)).lease_grant(grant)).await;
    client
        .root()
        .create_collection(collection("secret_books"))
        .await
        .unwrap();
    let worker = Worker::builder(
        &client,
        v1::WorkerKind::DataNode,
        "secret-worker",
        "secret-host:1",
    )
    .on_assign(|_, _| async { Ok(()) });
    let _worker = worker.start().await.unwrap();
    let campaign = client.roles().campaign("secret-role", "secret-candidate");
    let _candidate = campaign.start().await.unwrap();

    let is_complete = |view: &Value| {
        let worker = &view["workers"]["rows"][0];
        worker["holds"][0].is_object()
            && worker["connected"] == true
            && view["roles"]["rows"][0]["holder"].is_object()
    };
    let with_names = wait_for_json(cluster.at(1), "the assignment and the role are held", is_complete).await;
    let (worker, role) = (&with_names["workers"]["rows"][0], &with_names["roles"]["rows"][0]);
    assert_eq!(
        (&worker["name"], &worker["address"]),
        (&json!("secret-worker"), &json!("secret-host:1"))
    );
    assert_eq!(worker["collections"], json!(["secret_books"]));
    assert_eq!(
        (&role["name"], &role["holder"]["name"]),
        (&json!("secret-role"), &json!("secret-candidate"))
    );

    let without_names = wait_for_json(cluster.at(0), "replica 0 shows the work and role", is_complete).await;
    assert!(!without_names.to_string().contains("secret"), "{without_names}");
    assert_eq!(
        (&with_names["names_hidden"], &without_names["names_hidden"]),
        (&json!(false), &json!(true))
    );
    for (number, has_names) in [(0, false), (1, true)] {
        let metrics = get(cluster.at(number).http_address().unwrap(), "/metrics")
            .await
            .body;
        assert_eq!(metrics.contains("secret"), has_names, "{metrics}");
        assert!(metrics.contains("quorate_roles_vacant 0"), "{metrics}");
    }
    for view in [with_names, without_names] {
        assert_eq!(
            (&view["data"]["keys"], &view["data"]["leases"]),
            (&json!(1), &json!(1))
        );
        assert_eq!(view["workers"]["rows"][0]["holds"][0]["kind"], "data channel");
        assert!(!view.to_string().contains("private"), "{view}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_report_over_tls_and_names_are_hidden_if_clients_need_certificates() {
    let (replicas, clients) = (TestCa::new("replicas"), TestCa::new("clients"));
    let files = replicas.replica(Some(&clients.paths("any")));
    let cluster = Cluster::start_with(3, Some(files)).await;
    let view = wait_for_json(cluster.at(0), "all replicas report", all_have_reported).await;
    assert_eq!(
        (list(&view["members"]).len(), &view["names_hidden"]),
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
    let address = cluster.at(0).http_address().unwrap();

    let (began, mut browsers) = (Instant::now(), JoinSet::new());
    for _ in 0..20 {
        let address = address.to_owned();
        browsers.spawn(async move { [fetch_json(&address).await, fetch_json(&address).await] });
    }
    let view = browsers.join_all().await.concat();
    let build_times: BTreeSet<_> = view.iter().map(|view| view["now_unix_ms"].as_u64()).collect();
    assert!(
        build_times.len() as u64 <= began.elapsed().as_secs() + 1,
        "{build_times:?}"
    );
    assert_eq!(view[0]["workers"]["total"], 60);
    assert_eq!(list(&view[0]["workers"]["rows"]).len(), 50);
    cluster.stop().await;
}
