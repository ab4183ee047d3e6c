//! Tests of when the Kubernetes reconciler starts, continues or cancels a restore from a backup, which
//! `--rebuild` names. `preflight` runs before a Helm upgrade. A progress record lists the `pending` pods.

use std::path::Path;

use serde_json::{Value, json};

use super::api_server::ApiServer;
use super::replicas::{BackgroundCommand, Replicas, expect_exit};
use crate::test_cluster::{quorate, run};

const RESTORE: &str = "restore-k.test";
const PODS: [&str; 3] = ["q-0", "q-1", "q-2"];

/// Mocks a StatefulSet whose pod template asks for a restore. Its pods are up to date if `revision` is `new`.
async fn restoring_api(revision: &'static str) -> ApiServer {
    let api = ApiServer::start().await;
    api.set_pods(3, revision);
    api.state.lock().unwrap().template_annotations = json!({"quorate/rebuild-name": RESTORE});
    api
}

fn progress(api: &ApiServer, name: &str) -> Value {
    api.state.lock().unwrap().records[name].clone()
}

fn has_failed(api: &ApiServer, name: &str) -> bool {
    let progress = progress(api, name);
    progress["pending"] == json!([]) && progress["failure"].is_string()
}

fn record_progress(api: &ApiServer, name: &str, set_uid: &str, pending: &[&str]) {
    let progress = json!({"token": set_uid, "pods": PODS, "pending": pending});
    api.state
        .lock()
        .unwrap()
        .records
        .insert(name.to_owned(), progress);
}

fn with_restore_flags<'a>(command: &[&'a str], file: &'a Path) -> Vec<&'a str> {
    [
        command,
        &["--rebuild", RESTORE, "--restore", file.to_str().unwrap()],
    ]
    .concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_without_its_file_touches_no_pod_and_stays_failed() {
    let api = restoring_api("old").await;
    let replicas = Replicas::start(3);
    let file = replicas.directory.path().join("late.snap");
    let preflight = with_restore_flags(&["preflight", "--replicas", "3"], &file);
    let reconcile = with_restore_flags(&["reconcile"], &file);
    for arguments in [&preflight, &reconcile] {
        let log = expect_exit(api.command(arguments), 1).await;
        assert!(log.contains("No such file"), "{log}");
    }

    let saved = run(replicas.add_seeds(quorate(&["snapshot", "save", file.to_str().unwrap()])));
    assert_eq!(saved.code, Some(0), "{saved:?}");
    for arguments in [&preflight, &reconcile] {
        let log = expect_exit(api.command(arguments), 1).await;
        assert!(log.contains("will not run again"), "{log}");
    }
    assert!(has_failed(&api, RESTORE) && api.deletions().is_empty());

    // Without the record of the failure, as with a new restore id, the same file starts a restore.
    api.state.lock().unwrap().records.clear();
    expect_exit(api.command(&preflight), 0).await;
    assert!(api.state.lock().unwrap().records.is_empty());
    BackgroundCommand::start(api.command(&reconcile))
        .wait_for_log("restarting q-0")
        .await;
    assert_eq!(api.deletions(), ["DELETE pods/q-0"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_neither_starts_a_restore_nor_continues_one() {
    let replicas = Replicas::start(3);
    for pending in [None, Some(&PODS[..]), Some(&PODS[1..])] {
        let api = restoring_api("new").await;
        if let Some(pending) = pending {
            record_progress(&api, RESTORE, "uid", pending);
        }
        expect_exit(replicas.add_seeds(api.command(&["reconcile", "--rollback"])), 0).await;
        assert!(
            has_failed(&api, RESTORE) && api.deletions().is_empty(),
            "{pending:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_upgrade_that_repeats_a_running_restore_lets_it_continue() {
    let invalid = r#"{"QUORATE_DRAIN_MS": "soon"}"#;
    let cases: [(&[&str], i32, bool); 5] = [
        (&["--rebuild", RESTORE], 0, false),
        (&["--rebuild", RESTORE, "--replica-settings", invalid], 2, true),
        (&["--rebuild", "restore-other.test"], 0, true),
        (&["--rollback"], 0, true),
        (&[], 0, true),
    ];
    for (flags, code, is_cancelled) in cases {
        let api = restoring_api("old").await;
        record_progress(&api, RESTORE, "uid", &PODS);
        let preflight = [&["preflight", "--replicas", "3"], flags].concat();
        expect_exit(api.command(&preflight), code).await;
        assert_eq!(has_failed(&api, RESTORE), is_cancelled, "{flags:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reconciler_with_outdated_helm_values_does_not_start_a_restore() {
    let api = restoring_api("old").await;
    let mut reconciler = BackgroundCommand::start(api.command(&["reconcile", "--watch"]));
    reconciler.wait_for_log("a newer reconciler must start").await;
    assert!(api.deletions().is_empty() && api.state.lock().unwrap().records.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_progress_record_of_an_older_helm_chart_is_used_only_if_its_stateful_set_uid_matches() {
    let preflight = with_restore_flags(&["preflight", "--replicas", "3"], Path::new("/pruned.snap"));
    let cases = [
        ("uid", &[][..], 0, ""),
        ("uid", &PODS[..], 1, "left unfinished"),
        ("another StatefulSet", &[][..], 1, "No such file"),
    ];
    for (set_uid, pending, code, want) in cases {
        let api = restoring_api("old").await;
        record_progress(&api, "restore-k", set_uid, pending);
        let log = expect_exit(api.command(&preflight), code).await;
        assert!(log.contains(want), "{log}");
        assert_eq!(progress(&api, "restore-k")["pending"], json!([]));
    }
}
