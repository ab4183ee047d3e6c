//! The share of the quota that the keys of commands may take.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use futures_util::future::join_all;
use quorate::{Builder, Command, CommandError, Handle, KeyScope, NotExecuted, Table, TestCoordinator};

use crate::cluster::{Cluster, LONG, WAIT};
use crate::commands::{SteppedClock, cause};

const QUOTA: u64 = 64 << 10;
/// What a key takes here, to within a few bytes.
const KEY_BYTES: u64 = 385;
const ROWS: Table<String> = Table::new("rows");
const REJECT: Command<(), ()> = Command::new("reject");
/// Writes a row of this many bytes, or deletes it.
const WRITE: Command<(u64, Option<usize>), ()> = Command::new("write");

fn configure(builder: Builder) -> Builder {
    builder
        .kv_quota_bytes(Some(QUOTA))
        .command(REJECT, |_, ()| Err(CommandError::Rejected(())))
        .command(WRITE, |tx, (row, bytes)| {
            match bytes {
                Some(bytes) => tx.put(ROWS, &row.to_string(), &"x".repeat(*bytes)),
                None => tx.delete(ROWS, &row.to_string()),
            }
            Ok(())
        })
}

/// Returns false if the key does not fit.
async fn add_key(handle: &Handle, key: &str) -> bool {
    match handle
        .call_with_key(REJECT, KeyScope::Global, Some(key), &())
        .await
    {
        Err(CommandError::Rejected(())) => true,
        Err(CommandError::NotExecuted(NotExecuted::ResourceExhausted, why)) if why.contains("new keys") => {
            false
        }
        other => panic!("{other:?}"),
    }
}

/// Adds keys up to their limit, and returns their share of the quota in percent.
async fn fill(handle: &Handle, prefix: &str) -> u64 {
    let mut count = 0;
    while add_key(handle, &format!("{prefix}{count}")).await {
        count += 1;
    }
    100 * count * KEY_BYTES / QUOTA
}

async fn add_row(handle: &Handle, row: u64, percent: u64) {
    let bytes = usize::try_from(QUOTA * percent / 100).unwrap();
    handle.call(WRITE, &(row, Some(bytes))).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn keys_get_three_quarters_of_what_rows_leave_and_only_new_keys_are_rejected() {
    for (rows, share) in [(0, 72..=75), (60, 27..=30), (88, 6..=9)] {
        let coordinator = TestCoordinator::start(configure).await.unwrap();
        let handle = coordinator.handle();
        add_row(&handle, 0, rows).await;
        let taken = fill(&handle, "k").await;
        assert!(share.contains(&taken), "{taken}% beside {rows}% of rows");

        let keyed = handle
            .call_with_key(WRITE, KeyScope::Global, Some("new"), &(1, Some(1)))
            .await;
        assert_eq!(cause(keyed), Some(NotExecuted::ResourceExhausted));
        assert!(handle.store().get(ROWS, "1").await.unwrap().is_none());
        assert!(add_key(&handle, "k0").await, "a repeated key gets its result");
        add_row(&handle, 1, 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_key_is_deleted_early_and_expired_keys_leave_space_for_rows() {
    let clock = Arc::new(SteppedClock::default());
    let configure = |builder| configure(builder).clock(clock.clone());
    let mut coordinator = TestCoordinator::start(configure).await.unwrap();
    fill(&coordinator.handle(), "first").await;

    coordinator = coordinator.restart(configure).await.unwrap();
    let handle = coordinator.handle();
    tokio::time::sleep(Duration::from_secs(125)).await;
    assert!(!add_key(&handle, "second0").await);
    assert!(add_key(&handle, "first0").await);

    clock.0.store(600_000, SeqCst);
    let results = || {
        handle
            .store()
            .read_local()
            .unwrap()
            .range(Table::raw("/quorate/commands/"), ..)
            .count()
    };
    while results() > 0 {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    // The history still has the deleted keys.
    add_row(&handle, 0, 0).await;
    tokio::time::sleep(Duration::from_secs(125)).await;
    assert!(fill(&handle, "second").await >= 72);
}

#[tokio::test(start_paused = true)]
async fn keyed_calls_can_empty_a_store_that_is_full_of_rows() {
    let coordinator = TestCoordinator::start(configure).await.unwrap();
    let handle = coordinator.handle();
    let small_rows = coordinator
        .leader()
        .transact(|tx| (0..20).try_for_each(|row| tx.insert(ROWS, &row.to_string(), &String::new())));
    small_rows.await.unwrap();
    add_row(&handle, 20, 91).await;
    let write = async |key: &str, row, bytes| {
        handle
            .call_with_key(WRITE, KeyScope::Global, Some(key), &(row, bytes))
            .await
    };
    assert_eq!(
        cause(write("create", 21, Some(1)).await),
        Some(NotExecuted::ResourceExhausted)
    );
    write("update", 0, Some(1)).await.unwrap();
    assert!(fill(&handle, "k").await <= 5);
    for row in 0..=20 {
        write(&format!("delete{row}"), row, None).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn keyed_deletions_do_not_pass_the_limit_of_a_store_that_is_full_of_keys() {
    let coordinator = TestCoordinator::start(configure).await.unwrap();
    let handle = coordinator.handle();
    add_row(&handle, 0, 0).await;
    fill(&handle, "k").await;
    let keyed = handle
        .call_with_key(WRITE, KeyScope::Global, Some("delete"), &(0, None))
        .await;
    assert_eq!(cause(keyed), Some(NotExecuted::ResourceExhausted));
    handle.call(WRITE, &(0, None)).await.unwrap();
}

async fn metric(cluster: &Cluster, number: usize, name: &str) -> Option<u64> {
    let page = cluster.http_get(number, "/metrics").await;
    let value = page
        .lines()
        .find_map(|line| line.strip_prefix(&format!("{name} ")))?;
    Some(value.parse::<f64>().unwrap() as u64)
}

#[tokio::test]
async fn the_limit_holds_for_concurrent_calls_and_the_next_leader_and_is_reported() {
    let cluster = Cluster::start(3, |_, builder| configure(builder).http("127.0.0.1:0")).await;
    let (leader, handle) = (cluster.leader().await, cluster.at(0).handle().with_timeout(LONG));
    let others = WAIT
        .until("the metric", async || {
            metric(&cluster, 0, "quorate_kv_bytes").await
        })
        .await;
    assert!(add_key(&handle, "first").await);
    assert!(!cluster.warnings(leader).contains("new keys"));

    // Together these would exceed the quota.
    join_all((0..200).map(async |key| add_key(&handle, &key.to_string()).await)).await;
    fill(&handle, "rest").await;
    cluster
        .warning(cluster.leader().await, "calls with new keys are rejected")
        .await;
    let next = (cluster.leader().await + 1) % 3;
    cluster.transfer_to(next).await;
    assert!(!add_key(&handle, "last").await);

    // This also compares the keys' overhead with the quota's own.
    for number in 0..3 {
        let bytes = WAIT.until("the metrics agree", async || {
            let bytes = metric(&cluster, number, "quorate_program_command_key_bytes").await?;
            (Some(bytes + others) == metric(&cluster, number, "quorate_kv_bytes").await).then_some(bytes)
        });
        let bytes = bytes.await;
        let limit = metric(&cluster, number, "quorate_program_command_key_limit_bytes").await;
        assert_eq!(limit, Some((QUOTA - others) / 4 * 3));
        assert!(bytes <= QUOTA / 4 * 3, "{bytes}");
    }
}
