//! Tests of the combined snapshot, and of taking over etcd's directory. `tests/etcd_import` uses etcd's tools.

use std::fs;
use std::io::Cursor;

use quorate_api::etcdserverpb::SnapshotRequest;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_import::{ChecksumPolicy, find_backup};
use serde_json::Value;

use super::{EtcdHost, put, unused_ports, url, url_flags};

async fn save(host: &EtcdHost, variables: &str) -> Vec<u8> {
    let [clients, peers] = unused_ports();
    let _member = host
        .start(&format!("{variables} {}", url_flags(clients, peers)))
        .ready();
    put(clients, &"v".repeat(600_000)).await;
    let created = host.quorate(&format!(
        "catalog database create shop --seeds 127.0.0.1:{clients}"
    ));
    assert_eq!(created.code, Some(0), "{created:?}");
    let mut client = MaintenanceClient::connect(url(clients)).await.unwrap();
    let mut stream = client.snapshot(SnapshotRequest {}).await.unwrap().into_inner();
    let (mut file, mut totals) = (Vec::new(), Vec::new());
    while let Some(chunk) = stream.message().await.unwrap() {
        file.extend_from_slice(&chunk.blob);
        totals.push(file.len() as u64 + chunk.remaining_bytes);
    }
    totals.dedup();
    assert_eq!(totals, [file.len() as u64]);
    file
}

fn inspect(host: &EtcdHost, file: &[u8]) -> Value {
    fs::write(host.path("file"), file).unwrap();
    let output = host.quorate("snapshot inspect file --skip-hash-check --output json");
    serde_json::from_str(&output.out).expect(&output.err)
}

/// Increments the transaction id as a bbolt commit does, in the first meta page.
fn commit(file: &mut [u8]) {
    file[64] = 2;
    let fnv1a = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    let checksum = file[16..72].iter().fold(0xcbf2_9ce4_8422_2325, fnv1a);
    file[72..80].copy_from_slice(&checksum.to_le_bytes());
}

#[tokio::test]
async fn a_snapshot_is_an_etcd_database_and_a_backup_until_etcd_changes_it() {
    let host = EtcdHost::new();
    let mut file = save(&host, "").await;
    let database = quorate_import::read(Cursor::new(&file), ChecksumPolicy::Verify, &mut |_| {}).unwrap();
    assert_eq!(database.summary.keys, 1);
    let contents = inspect(&host, &file);
    assert_eq!(contents["databases"], 2);
    let restored = host.quorate("snapshot restore file --data-dir new --output json");
    assert!(
        restored
            .out
            .contains(contents["content_digest"].as_str().unwrap()),
        "{restored:?}"
    );
    assert!(
        host.quorate("snapshot export file etcd.db")
            .out
            .contains("1 keys")
    );

    commit(&mut file);
    assert_eq!(inspect(&host, &file)["source"], "etcd");
    let warnings = host.quorate("snapshot inspect file --skip-hash-check").err;
    assert!(warnings.contains("only in the original file"), "{warnings}");
}

#[tokio::test]
async fn the_setting_turns_the_etcd_database_off() {
    let host = EtcdHost::new();
    let file = save(&host, "QUORATE_ETCD_SNAPSHOTS=false").await;
    assert_eq!(inspect(&host, &file)["databases"], 2);
    assert!(!quorate_import::is_bbolt_file(&host.path("file")));
}

#[tokio::test]
async fn a_damaged_snapshot_is_never_restored_without_its_backup() {
    let host = EtcdHost::new();
    let file = save(&host, "").await;
    let backup = find_backup(Cursor::new(&file)).unwrap().unwrap();
    let (start, end) = (backup.start as usize, backup.end as usize);
    for at in [64, start / 2, start, start + 32, end - 1, file.len() - 32] {
        let mut flipped = file.clone();
        flipped[at] ^= 2;
        for (bytes, reason) in [(&file[..at], "truncated"), (&flipped[..], "damaged")] {
            fs::write(host.path("file"), bytes).unwrap();
            let output = host.quorate("snapshot restore file --skip-hash-check --data-dir new");
            output.assert_failed(1, &[]);
            assert!(output.err.contains(reason), "byte {at}: {output:?}");
            assert!(!host.path("new/IDENTITY").exists());
        }
    }
}

#[test]
fn the_printed_command_takes_over_etcds_directory_once_and_keeps_its_files() {
    let host = EtcdHost::new();
    let database = include_bytes!("../../../../import/tests/snapshots/etcd-3.5.db");
    fs::create_dir_all(host.path("data/member/snap")).unwrap();
    fs::write(host.path("data/member/snap/db"), database).unwrap();
    let [clients, peers] = unused_ports();
    let flags = format!("--data-dir data --log-level error {}", url_flags(clients, peers));
    let advice = host.quorate(&format!("etcd {flags}")).err;
    let command = advice
        .split('`')
        .nth(1)
        .unwrap()
        .strip_prefix("quorate ")
        .unwrap();
    host.quorate(command);
    drop(host.start(&flags).ready());
    host.quorate(command).assert_failed(1, &[]);
    let from_kept = command.replace("member/", "member.before-quorate/");
    assert!(host.quorate(&from_kept).err.contains("is not empty"));
    assert!(host.path("data/member").is_file(), "etcd cannot start");
    assert!(fs::read(host.path("data/member.before-quorate/snap/db")).unwrap() == database);
}
