//! Tests of `quorate kubernetes prepare`, the init container. It restores a volume from a backup, or recovers
//! the cluster from one surviving pod. `key` names the operation, which runs once on each `pending` pod: it
//! moves the old data to `replaced/KEY`, and writes the marker `KEY.done`.

use std::fs;
use std::path::Path;

use quorate::MemberName;
use quorate::unstable::recovery::Recovery;
use serde_json::{Value, json};

use crate::test_cluster::{CommandOutput, TestCluster, quorate, run};

fn prepare(volume: &Path, key: &str, pod: &str, pending: &[&str], flags: &[&str]) -> CommandOutput {
    prepare_with(volume, key, pod, json!({"pending": pending}), flags)
}

/// Runs `prepare`. The pod is in the DNS domain `q.test`, unless the flags name another.
fn prepare_with(volume: &Path, key: &str, pod: &str, mut progress: Value, flags: &[&str]) -> CommandOutput {
    progress["token"] = json!("t");
    progress["pods"] = json!(["q-0", "q-1", "q-2"]);
    let mut command = quorate(&["kubernetes", "prepare", "--key", key, "--name", pod]);
    command
        .args(["--progress", &progress.to_string()])
        .env("QUORATE_PEERS_DNS", "q.test")
        .args(flags)
        .arg("--data-dir")
        .arg(volume.join("data"));
    run(command)
}

async fn save_empty_backup(file: &Path) {
    let saved = TestCluster::start(1)
        .await
        .run(&["snapshot", "save", file.to_str().unwrap()]);
    assert_eq!(saved.code, Some(0), "{saved:?}");
}

fn volume_with_data() -> tempfile::TempDir {
    let volume = tempfile::tempdir().unwrap();
    fs::create_dir(volume.path().join("data")).unwrap();
    fs::write(volume.path().join("data/old"), "old").unwrap();
    volume
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_is_restored_once_and_recovered_once() {
    let cluster = TestCluster::start(1).await;
    let backups = tempfile::tempdir().unwrap();
    let old = backups.path().join("quorate-20200101T000000Z.snap");
    cluster.succeeds(&["snapshot", "save", old.to_str().unwrap()]);
    let saved = cluster.run(&[
        "snapshot",
        "save",
        backups.path().to_str().unwrap(),
        "--keep",
        "1",
    ]);
    assert!(saved.code == Some(0) && !old.exists(), "{saved:?}");
    let backup = fs::read_dir(backups.path())
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    let restore = ["--restore", backup.to_str().unwrap(), "--bump-revision", "1000"];

    let volume = volume_with_data();
    let volume = volume.path();
    let missing = prepare(
        volume,
        "missing",
        "q-0",
        &["q-0"],
        &["--restore", old.to_str().unwrap()],
    );
    assert!(
        missing.code == Some(1) && volume.join("data/old").exists(),
        "{missing:?}"
    );
    let restored = prepare(volume, "a", "q-0", &["q-0"], &restore);
    assert!(
        restored.code == Some(0) && volume.join("replaced/a/old").exists(),
        "{restored:?}"
    );

    // The pod restarts while it is still pending.
    let identity = || fs::read(volume.join("data/IDENTITY")).unwrap();
    let first = identity();
    fs::write(volume.join("data/written"), "").unwrap();
    assert_eq!(prepare(volume, "a", "q-0", &["q-0"], &restore).code, Some(0));
    assert!(volume.join("data/written").exists());

    // The pod loses its volume afterwards: it must rejoin, not return to the backup.
    let empty = tempfile::tempdir().unwrap();
    assert_eq!(
        prepare(empty.path(), "a", "q-0", &["q-1"], &restore).code,
        Some(0)
    );
    assert!(!empty.path().join("data").exists());

    let recover = || prepare(volume, "b", "q-0", &["q-0"], &["--survivor", "q-0"]);
    assert_eq!(recover().code, Some(0));
    let second = identity();
    assert_ne!(second, first);
    assert_eq!(recover().code, Some(0));
    assert_eq!(identity(), second);
}

#[test]
fn other_pods_keep_their_data_until_the_survivor_has_been_recovered() {
    let survivor = ["--survivor", "q-0"];
    let empty = tempfile::tempdir().unwrap();
    assert_eq!(
        prepare(empty.path(), "k", "q-0", &["q-0", "q-1"], &survivor).code,
        Some(1)
    );
    assert!(!empty.path().join("k.done").exists());

    let volume = volume_with_data();
    let volume = volume.path();
    assert_eq!(
        prepare(volume, "k", "q-1", &["q-0", "q-1"], &survivor).code,
        Some(3)
    );
    assert!(volume.join("data/old").exists());
    assert_eq!(prepare(volume, "k", "q-1", &["q-1"], &survivor).code, Some(0));
    assert!(volume.join("replaced/k/old").exists() && !volume.join("data").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_failed_for_a_missing_backup_is_not_retried_once_the_file_exists() {
    let backups = tempfile::tempdir().unwrap();
    let file = backups.path().join("late.snap");
    let restore = ["--restore", file.to_str().unwrap()];
    let (volume, all) = (volume_with_data(), ["q-0", "q-1", "q-2"]);
    let volume = volume.path();
    let first = prepare(volume, "k", "q-0", &all, &restore);
    assert_eq!(first.code, Some(1));

    save_empty_backup(&file).await;
    let retry = prepare(volume, "k", "q-0", &all, &restore);
    assert_eq!(
        (retry.code, retry.err.lines().last()),
        (Some(1), first.err.lines().last())
    );
    assert_eq!(prepare(volume, "k", "q-1", &all, &restore).code, Some(3));

    // Once the reconciler has recorded the failure, a pod with old data starts, and a pod without data fails.
    let failed = |volume| {
        prepare_with(
            volume,
            "k",
            "q-0",
            json!({"pending": [], "failure": "no file"}),
            &restore,
        )
    };
    assert_eq!(failed(volume).code, Some(0));
    assert!(volume.join("data/old").exists() && !volume.join("k.done").exists());
    assert_eq!(failed(backups.path()).code, Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_raises_the_revision_unless_the_bump_is_zero() {
    let volume = tempfile::tempdir().unwrap();
    let file = volume.path().join("backup.snap");
    save_empty_backup(&file).await;
    for (key, bump, want) in [
        ("a", None, "(etcd revision 1), which it raises"),
        (
            "b",
            Some("--bump-revision=1000"),
            "(etcd revision 1001), which it raises",
        ),
        ("c", Some("--bump-revision=0"), "(etcd revision 1); restore"),
    ] {
        let flags = Vec::from_iter(["--restore", file.to_str().unwrap()].into_iter().chain(bump));
        let output = prepare(volume.path(), key, "q-0", &["q-0"], &flags);
        assert!(output.out.contains(want), "{output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copied_volume_is_recovered_at_its_own_address_despite_its_done_marker() {
    let volumes = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let [survivor, other] = volumes.each_ref().map(|volume| volume.path());
    let file = survivor.join("backup.snap");
    save_empty_backup(&file).await;
    for (volume, pod) in [(survivor, "q-0"), (other, "q-1")] {
        let restored = prepare(volume, "a", pod, &[pod], &["--restore", file.to_str().unwrap()]);
        assert_eq!(restored.code, Some(0), "{restored:?}");
        fs::write(volume.join("k.done"), "").unwrap();
    }
    let id_and_address = || {
        let recovery = Recovery::open(&survivor.join("data"), &MemberName::new("q-0").unwrap()).unwrap();
        (
            recovery.identity().cluster,
            recovery.members()[0].peer_address.clone(),
        )
    };
    let recover = |domain| {
        for (volume, pod) in [(survivor, "q-0"), (other, "q-1")] {
            let output = prepare(
                volume,
                "k",
                pod,
                &[pod],
                &["--survivor", "q-0", "--peers-dns", domain],
            );
            assert_eq!(output.code, Some(0), "{output:?}");
        }
        (id_and_address(), other.join("data").exists())
    };
    // In the original DNS domain, the done marker skips the recovery. In a new domain, it runs once.
    let original = id_and_address();
    assert_eq!(recover("q.test"), (original.clone(), true));
    let (copy, has_data) = recover("q.copy");
    assert!(copy.0 != original.0 && copy.1 == "q-0.q.copy:2380" && !has_data);
    assert_eq!(recover("q.copy"), (copy, false));
}
