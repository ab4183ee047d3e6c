//! Tests of `quorate kubernetes reconcile` and `preflight`: scaling, updates, authentication and `--check`.

use std::fs;
use std::sync::Arc;

use quorate_api::etcdserverpb::PutRequest;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_host::{Tcp, channel_endpoint, connect_lazy};
use serde_json::json;
use tokio::time::timeout;

use super::api_server::ApiServer;
use super::replicas::{BackgroundCommand, Replicas, expect_exit};
use crate::auth::SECRET;
use crate::test_cluster::{TIMEOUT, quorate, run};

#[tokio::test(flavor = "multi_thread")]
async fn voters_scale_with_the_stateful_set_from_three_to_five_and_back_under_authentication() {
    let api = ApiServer::start().await;
    api.set_pods(3, "new");
    let mut replicas = Replicas::start(3);
    let password = replicas.directory.path().join("password");
    let as_root = |arguments: &[&str]| {
        let mut command = api.command(arguments);
        command.args(["--user", "root", "--password-file"]).arg(&password);
        command
    };
    let reconcile = ["reconcile", "--enable-auth"];
    fs::write(&password, "right\n").unwrap();
    expect_exit(replicas.add_seeds(as_root(&reconcile)), 0).await;

    api.set_pods(5, "new");
    replicas.grow(5);
    expect_exit(replicas.add_seeds(api.command(&["reconcile", "--check"])), 1).await;
    let log = expect_exit(replicas.add_seeds(api.command(&["reconcile"])), 1).await;
    assert!(log.contains("needs a login"), "{log}");
    fs::write(&password, "wrong").unwrap();
    let log = expect_exit(replicas.add_seeds(as_root(&reconcile)), 1).await;
    assert!(log.contains("root has another password"), "{log}");
    fs::write(&password, "right").unwrap();
    expect_exit(replicas.add_seeds(as_root(&reconcile)), 0).await;
    assert_eq!(replicas.voters(), ["q-0", "q-1", "q-2", "q-3", "q-4"]);
    assert!(api.deletions().is_empty());

    for _ in 0..2 {
        expect_exit(replicas.add_seeds(as_root(&["preflight", "--replicas", "3"])), 0).await;
        assert_eq!(replicas.voters(), ["q-0", "q-1", "q-2"]);
        let claims = ["data-q-3", "data-q-4"].map(|claim| format!("DELETE persistentvolumeclaims/{claim}"));
        assert_eq!(api.deletions(), claims);
    }

    // The StatefulSet still has five pods, as if the scale-down was rejected, so q-3 and q-4 must rejoin.
    let mut reconciler = BackgroundCommand::start(replicas.add_seeds(as_root(&["reconcile"])));
    reconciler.wait_for_log("q-3 and q-4 must join").await;
    reconciler.process.kill().await.unwrap();
    assert_eq!(api.deletions()[2..], ["DELETE pods/q-3", "DELETE pods/q-4"]);

    api.set_pods(3, "new");
    expect_exit(replicas.add_seeds(as_root(&["reconcile"])), 0).await;
    expect_exit(replicas.add_seeds(api.command(&["reconcile", "--check"])), 0).await;
    let recover = ["preflight", "--replicas", "3", "--recovery", "k"];
    let log = expect_exit(replicas.add_seeds(api.command(&recover)), 1).await;
    assert!(log.contains("needs no recovery"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_waits_for_a_pod_that_is_down_and_then_evicts_each_pod_once() {
    let api = ApiServer::start().await;
    api.set_pods(3, "old");
    api.state.lock().unwrap().terminating = Some(0);
    let replicas = Replicas::start(3);
    let mut reconciler = BackgroundCommand::start(replicas.add_seeds(api.command(&["reconcile"])));
    reconciler.wait_for_log("q-0 is not ready").await;
    assert!(api.deletions().is_empty());

    api.state.lock().unwrap().terminating = None;
    assert!(
        timeout(TIMEOUT, reconciler.process.wait())
            .await
            .unwrap()
            .unwrap()
            .success()
    );
    let mut deletions = api.deletions();
    deletions.sort();
    assert_eq!(deletions, [0, 1, 2].map(|n| format!("POST pods/q-{n}/eviction")));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_continuous_reconciler_enables_authentication_in_each_new_cluster() {
    let api = ApiServer::start().await;
    api.set_pods(3, "new");
    let mut replicas = Replicas::start(3);
    let password = tempfile::NamedTempFile::new().unwrap();
    fs::write(&password, "right").unwrap();
    let mut command = api.command(&["reconcile", "--watch", "--enable-auth", "--user", "root"]);
    command.arg("--password-file").arg(password.path());
    let mut reconciler = BackgroundCommand::start(replicas.add_seeds(command));
    reconciler.wait_for_log("enabled authentication").await;
    reconciler.wait_for_log("every pod is").await;
    replicas.wipe_and_restart().await;
    reconciler.wait_for_log("enabled authentication").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_cluster_is_reconciled_with_the_secret_before_and_after_root_exists() {
    let api = ApiServer::start().await;
    api.set_pods(3, "new");
    let directory = tempfile::tempdir().unwrap();
    let (secret, password) = (directory.path().join("secret"), directory.path().join("password"));
    fs::write(&secret, SECRET).unwrap();
    let replicas = Replicas::with_flags(
        3,
        &["--bind", "0.0.0.0", "--secret-file", secret.to_str().unwrap()],
    );
    let with_secret = |arguments: &[&str]| {
        let mut command = replicas.add_seeds(api.command(arguments));
        command.env("QUORATE_SECRET_FILE", &secret);
        command
    };
    let mut anonymous = BackgroundCommand::start(replicas.add_seeds(api.command(&["reconcile"])));
    anonymous.wait_for_log("needs a login").await;
    anonymous.process.kill().await.unwrap();
    expect_exit(with_secret(&["reconcile"]), 0).await;

    let enable = [
        "reconcile",
        "--enable-auth",
        "--user",
        "root",
        "--password-file",
        password.to_str().unwrap(),
    ];
    for (text, code, want) in [
        ("right", 0, "enabled authentication"),
        ("right", 0, "every pod is"),
        ("wrong", 1, "root has another password"),
    ] {
        fs::write(&password, text).unwrap();
        let log = expect_exit(with_secret(&enable), code).await;
        assert!(log.contains(want), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_claims_are_annotated_against_pruning_and_survive_a_stale_member_removal_record() {
    let api = ApiServer::start().await;
    api.set_pods(3, "new");
    let options = "argocd.argoproj.io/sync-options";
    {
        let mut state = api.state.lock().unwrap();
        let removal = json!({"cluster": "before the recovery", "claim": "data-q-3"});
        state.records.insert("removal.q-3".to_owned(), removal);
        let existing_metadata = json!({"annotations": {options: "Validate=false,Prune=false"}});
        state.claims.insert("data-q-1".to_owned(), existing_metadata);
    }
    let replicas = Replicas::start(3);
    expect_exit(replicas.add_seeds(api.command(&["reconcile"])), 0).await;
    let state = api.state.lock().unwrap();
    assert!(state.deletions.is_empty() && state.records.is_empty());
    let annotation = |claim: &str| &state.claims[claim]["annotations"][options];
    assert_eq!(annotation("data-q-0"), "Prune=false,Delete=false");
    assert_eq!(annotation("data-q-1"), "Validate=false,Prune=false,Delete=false");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_settings_are_rejected_before_a_pod_is_replaced() {
    let api = ApiServer::start().await;
    api.set_pods(3, "old");
    for (settings, want) in [
        (
            json!({"QUORATE_DRAIN_MS": "soon"}),
            "invalid value \"soon\" for QUORATE_DRAIN_MS",
        ),
        (json!({"QUORATE_DRIAN_MS": "1"}), "did you mean QUORATE_DRAIN_MS?"),
        (
            json!({"QUORATE_COLOUR": "red"}),
            "QUORATE_COLOUR is not a setting",
        ),
    ] {
        for arguments in [&["preflight", "--replicas", "3"][..], &["reconcile", "--watch"]] {
            let mut command = api.command(arguments);
            command.env("QUORATE_REPLICA_SETTINGS", settings.to_string());
            let log = expect_exit(command, 2).await;
            assert!(log.contains(want), "{log}");
        }
    }
    let valid = json!({"QUORATE_LEASE_ORPHAN_GRACE": "2s", "QUORATE_AUTH_CLIENT_CERT_USER": "true"});
    let preflight = [
        "preflight",
        "--replicas",
        "3",
        "--replica-settings",
        &valid.to_string(),
    ];
    expect_exit(api.command(&preflight), 0).await;
    assert!(api.deletions().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_quota_fails_the_check_and_shows_in_the_status() {
    let api = ApiServer::start().await;
    api.set_pods(3, "new");
    let replicas = Replicas::with_flags(3, &["--quota-backend-bytes", "100000"]);
    expect_exit(replicas.add_seeds(api.command(&["reconcile"])), 0).await;
    let check = || replicas.add_seeds(api.command(&["reconcile", "--check"]));
    expect_exit(check(), 0).await;

    let endpoint = channel_endpoint(&replicas.client_address(), TIMEOUT).unwrap();
    let put = PutRequest {
        key: "large".into(),
        value: vec![0; 200_000].into(),
        ..PutRequest::default()
    };
    let mut kv = KvClient::new(connect_lazy(&endpoint, Arc::new(Tcp)));
    kv.put(put).await.unwrap();
    let log = expect_exit(check(), 1).await;
    assert!(log.contains("reached the quota of 100000 bytes"), "{log}");
    let status = run(replicas.add_seeds(quorate(&["status"])));
    assert!(status.out.contains("puts are rejected"), "{status:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scale_down_without_a_leader_gives_up_and_deletes_nothing() {
    let api = ApiServer::start().await;
    api.set_pods(5, "new");
    let lone = Replicas::start(1);
    let mut command = api.command(&["preflight", "--replicas", "3", "--give-up-after-ms", "1s"]);
    command.args(["--seeds", &lone.client_address(), "--deadline-ms", "200"]);
    let log = expect_exit(command, 1).await;
    assert!(log.contains("gave up") && api.deletions().is_empty(), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_outside_the_domain_of_the_pods_is_left_alone() {
    let api = ApiServer::start().await;
    api.set_pods(3, "old");
    let replicas = Replicas::start(3);
    let command = api.command(&["reconcile", "--peers-dns", "peers.ours.test"]);
    let mut reconciler = BackgroundCommand::start(replicas.add_seeds(command));
    reconciler.wait_for_log("has no member in peers.ours.test").await;
    assert!(api.deletions().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reconciler_works_while_its_log_is_full_or_closed() {
    use std::io::Write;

    use rustix::fs::{OFlags, fcntl_setfl};

    let replicas = Replicas::start(3);
    for is_open in [true, false] {
        let api = ApiServer::start().await;
        api.set_pods(3, "old");
        let (reader, mut writer) = std::io::pipe().unwrap();
        fcntl_setfl(&writer, OFlags::NONBLOCK).unwrap();
        while writer.write(&[b'\n'; 4096]).is_ok() {}
        fcntl_setfl(&writer, OFlags::empty()).unwrap();
        let _reader = is_open.then_some(reader);
        let mut command = tokio::process::Command::from(replicas.add_seeds(api.command(&["reconcile"])));
        let status = timeout(TIMEOUT, command.stderr(writer).kill_on_drop(true).status()).await;
        assert!(status.unwrap().unwrap().success());
        assert_eq!(api.deletions().len(), 3);
    }
}
