//! Tests of etcd's membership procedures, and of migration from etcd and back.

use quorate_api::etcdserverpb::{MemberPromoteRequest, MemberUpdateRequest};

use super::*;

const ETCD_SNAPSHOT: &[u8] = include_bytes!("../../../../import/tests/snapshots/etcd-3.5.db");

pub(super) async fn add_member(port: u16, peer_port: u16, is_learner: bool) -> u64 {
    let request = MemberAddRequest {
        peer_ur_ls: vec![url(peer_port)],
        is_learner,
    };
    let mut cluster = ClusterClient::connect(url(port)).await.unwrap();
    cluster
        .member_add(request)
        .await
        .unwrap()
        .into_inner()
        .member
        .unwrap()
        .id
}

async fn wait_until_listed(port: u16, name: &str, peers: u16, clients: u16) {
    let want = format!("{name} {} {}", url(peers), url(clients));
    WAIT.until(&want, async || voters(port).await.contains(&want))
        .await;
}

#[tokio::test]
async fn a_joining_member_fails_before_member_add_and_starts_as_a_learner_after_it() {
    let host = EtcdHost::new();
    let [a_clients, a_peers, b_clients, b_peers] = unused_ports();
    let _a = host
        .start(&format!("--name a {}", url_flags(a_clients, a_peers)))
        .ready();
    put(a_clients, "shared").await;
    let line = format!(
        "--name b --initial-cluster any={},b={} --initial-cluster-state existing {}",
        url(a_peers),
        url(b_peers),
        url_flags(b_clients, b_peers)
    );
    let not_added = run(host.etcd(&line));
    assert!(
        not_added.code == Some(4) && not_added.err.contains("etcdctl member add b"),
        "{not_added:?}"
    );

    let id = add_member(a_clients, b_peers, true).await;
    let _b = host.start(&line).ready();
    assert_eq!(voters(a_clients).await.len(), 1);
    let mut cluster = ClusterClient::connect(url(a_clients)).await.unwrap();
    WAIT.until("the promotion", async || {
        cluster.member_promote(MemberPromoteRequest { id }).await.is_ok()
    })
    .await;
    wait_until_listed(a_clients, "b", b_peers, b_clients).await;
}

#[tokio::test]
async fn a_lone_member_changes_its_name_and_both_urls() {
    let host = EtcdHost::new();
    let [clients, peers, new_clients, new_peers] = unused_ports();
    let old = host
        .start(&format!("--data-dir d {}", url_flags(clients, peers)))
        .ready();
    put(clients, "kept").await;
    let request = MemberUpdateRequest {
        id: 1,
        peer_ur_ls: vec![url(new_peers)],
    };
    let mut cluster = ClusterClient::connect(url(clients)).await.unwrap();
    cluster.member_update(request).await.unwrap();
    drop(old);

    // A copied data directory, started as a second member, must fail instead of forming a second cluster.
    let line = format!("--data-dir d --name new {}", url_flags(new_clients, new_peers));
    let clone = run(host.etcd(&format!(
        "{line} --initial-cluster a={},new={}",
        url(peers),
        url(new_peers)
    )));
    assert!(
        clone.code == Some(4) && clone.err.contains("belongs to replica default"),
        "{clone:?}"
    );

    let _new = host
        .start(&format!("{line} --initial-cluster default={}", url(peers)))
        .ready();
    wait_until_listed(new_clients, "new", new_peers, new_clients).await;
    assert_eq!(get(new_clients).await, "kept");
}

#[tokio::test]
async fn two_members_form_a_cluster_and_publish_changed_settings() {
    let host = EtcdHost::new();
    let [a_clients, a_peers, b_clients, b_peers, new_clients] = unused_ports();
    let list = format!("--initial-cluster a={},b={}", url(a_peers), url(b_peers));
    let a = host.start(&format!("--name a {list} {}", url_flags(a_clients, a_peers)));
    WAIT.until("the log message about the missing member", async || {
        a.log().contains("forms only when all of its members")
    })
    .await;
    let b = host
        .start(&format!("--name b {list} {}", url_flags(b_clients, b_peers)))
        .ready();
    let _a = a.ready();
    put(b_clients, "kept").await;
    drop(b);
    let _b = host
        .start(&format!(
            "--name c --data-dir b.etcd {list} {}",
            url_flags(new_clients, b_peers)
        ))
        .ready();
    wait_until_listed(a_clients, "c", b_peers, new_clients).await;
    assert_eq!(get(new_clients).await, "kept");
}

#[tokio::test]
async fn a_restored_member_needs_only_its_two_ports() {
    let host = EtcdHost::new();
    let [clients, peers, liveness] = unused_ports();
    let old = host
        .start(&format!("--name old {}", url_flags(clients, peers)))
        .ready();
    put(clients, "restored").await;
    let seeds = format!("--seeds {} --deadline-ms 60000 -o json", url(clients));
    parse_json(&host.quorate(&format!("snapshot save b.snap {seeds}")));
    drop(old);
    parse_json(&host.quorate("snapshot export b.snap etcd.db -o json"));
    for (name, flags) in [
        (
            "a",
            format!("b.snap --data-dir a.etcd --replicas a=127.0.0.1:{clients}/{peers}/{liveness}"),
        ),
        (
            "b",
            format!(
                "etcd.db --initial-cluster b={} --initial-cluster-token t",
                url(peers)
            ),
        ),
    ] {
        parse_json(&host.quorate(&format!("snapshot restore {flags} --name {name} -o json")));
        let _new = host
            .start(&format!("--name {name} {}", url_flags(clients, peers)))
            .ready();
        assert_eq!(get(clients).await, "restored");
        wait_until_listed(clients, name, peers, clients).await;
        // Quorate's crash-detection connections share the peer port, so no third port is needed.
        let shared = format!("\"liveness_address\":\"127.0.0.1:{peers}\"");
        let members = || parse_json(&host.quorate(&format!("member list {seeds}"))).to_string();
        WAIT.until("the shared port", async || members().contains(&shared))
            .await;
    }
}

#[tokio::test]
async fn an_export_names_what_it_leaves_out_and_overwrites_nothing() {
    let host = EtcdHost::new();
    let [clients, peers] = unused_ports();
    let _member = host.start(&url_flags(clients, peers)).ready();
    put(clients, "exported").await;
    let seeds = format!("--seeds {} --deadline-ms 60000 -o json", url(clients));
    parse_json(&host.quorate(&format!("catalog database create books {seeds}")));
    parse_json(&host.quorate(&format!("snapshot save b.snap {seeds}")));
    let exported = host.quorate("snapshot export b.snap out.db -o json");
    assert!(exported.err.contains("not exported: databases"), "{exported:?}");
    assert_eq!(parse_json(&exported)["keys"], 1);

    let backup = fs::read(host.path("b.snap")).unwrap();
    fs::write(host.path("cut.snap"), &backup[..backup.len() / 2]).unwrap();
    fs::write(host.path("etcd.db"), ETCD_SNAPSHOT).unwrap();
    let before = file_names(host.0.path());
    for (arguments, want) in [
        ("b.snap out.db", "exists"),
        ("b.snap ./b.snap --force", "would overwrite"),
        ("b.snap missing/out.db", "cannot write"),
        ("b.snap -", "name a file"),
        ("cut.snap new.db", "cut.snap"),
        ("etcd.db new.db", "already a snapshot of etcd"),
    ] {
        let output = host.quorate(&format!("snapshot export {arguments}"));
        assert!(output.code != Some(0) && output.err.contains(want), "{output:?}");
    }
    assert_eq!(file_names(host.0.path()), before);
    assert_eq!(fs::read(host.path("b.snap")).unwrap(), backup);
}
