//! `transact`, on the leader's guard and in a call.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate::{LeaderGuard, StoreError, Table, Transaction, unstable};
use quorate_api::etcdserverpb::{DeleteRangeRequest, PutRequest, kv_client::KvClient};
use quorate_kv::{KvOp, KvPut, KvTxn};
use tonic::{Code, Request, Status};

use crate::cluster::{Cluster, LONG, NUMBERS, soon, write};
use crate::echo::{self, call};

const BYTES: Table<Vec<u8>> = Table::raw("/bytes/");

pub(crate) fn increment(tx: &mut Transaction<'_>) -> Result<u64, StoreError> {
    let count = tx.get(NUMBERS, "count")?.unwrap_or(0) + 1;
    tx.put(NUMBERS, "count", &count);
    Ok(count)
}

async fn stored(leader: &LeaderGuard, key: &str) -> Option<u64> {
    leader
        .store()
        .get(NUMBERS, key)
        .await
        .unwrap()
        .map(|row| row.value)
}

/// Raft shares the test's thread, so closures that are polled together all run before the first one commits.
pub(crate) async fn single_threaded() -> (Cluster, LeaderGuard) {
    let cluster = Cluster::start(1, |_, builder| builder.own_threads(false)).await;
    let leader = cluster.guard().await;
    write(&leader, |_| {}).await.unwrap();
    (cluster, leader)
}

#[tokio::test(flavor = "multi_thread")]
async fn many_callers_on_one_row_all_succeed_in_one_run_each() {
    let runs = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&runs);
    let service = echo::service(move |call, _| {
        let runs = Arc::clone(&counter);
        async move {
            call.transact(|tx| {
                runs.fetch_add(1, SeqCst);
                Ok(increment(tx)?.to_string())
            })
            .await
        }
    });
    let cluster = Cluster::start(1, |_, builder| builder.leader_service(service.clone())).await;
    let channel = cluster.client.leader_channel().with_request_ids();
    let callers = (0..256).map(async |_| {
        let mut counts = Vec::new();
        for _ in 0..4 {
            counts.push(
                call(channel.clone(), String::new())
                    .await
                    .unwrap()
                    .parse::<u64>()
                    .unwrap(),
            );
        }
        counts
    });
    let counts = BTreeSet::from_iter(join_all(callers).await.concat());
    assert!(counts.into_iter().eq(1..=1_024));
    assert_eq!(runs.load(SeqCst), 1_024);
}

#[tokio::test]
async fn concurrent_claims_take_different_rows_of_a_queue_in_the_order_of_their_ids() {
    const JOBS: u64 = 5_000; // More than one chain, and than one reservation of ids.
    let (_cluster, leader) = single_threaded().await;
    let fill = leader.transact(|tx| {
        for job in 0..JOBS {
            tx.put(NUMBERS, &format!("{:020}", tx.id()?), &job);
        }
        Ok(())
    });
    fill.await.unwrap();
    let claim = |tx: &mut Transaction<'_>| {
        let (key, job) = tx.range(NUMBERS, ..).next().unwrap()?;
        tx.delete(NUMBERS, &key);
        Ok((tx.id()?, job))
    };
    let claimers = (0..50).map(async |_| {
        let mut claimed = Vec::new();
        for _ in 0..JOBS / 50 {
            claimed.push(leader.transact(claim).await.unwrap());
        }
        claimed
    });
    let by_id = std::collections::BTreeMap::from_iter(join_all(claimers).await.concat());
    assert!(by_id.into_values().eq(0..JOBS));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_etcd_write_into_a_range_that_was_read_makes_the_closure_run_again() {
    let cluster = Cluster::start(1, |_, builder| builder).await;
    let (leader, mut etcd) = (cluster.guard().await, KvClient::new(cluster.channel(0)));
    write(&leader, |tx| {
        ["b", "c", "d"].iter().for_each(|key| tx.put(NUMBERS, key, &1))
    })
    .await
    .unwrap();
    let mut seen = Vec::new();
    let result = leader.transact(|tx| {
        let keys = tx.range(NUMBERS, ..).take(2).map(|row| row.unwrap().0);
        seen.push(String::from_iter(keys));
        let key = format!("/tables/numbers/{}", ["a", "b", "d"][seen.len() - 1]).into();
        let write = async {
            match seen.len() {
                1 => drop(
                    etcd.put(PutRequest {
                        key,
                        value: "1".into(),
                        ..Default::default()
                    })
                    .await
                    .unwrap(),
                ),
                _ => drop(
                    etcd.delete_range(DeleteRangeRequest {
                        key,
                        ..Default::default()
                    })
                    .await
                    .unwrap(),
                ),
            }
        };
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(write));
        increment(tx)
    });
    assert_eq!(result.await, Ok(1));
    assert_eq!(seen, ["bc", "ab", "ac"]);
}

#[tokio::test]
async fn no_result_reveals_a_write_that_fails_to_commit() {
    let (_cluster, leader) = single_threaded().await;
    let sightings = AtomicU64::new(0);
    let sees_it = |tx: &Transaction<'_>| {
        let is_seen = tx.get(NUMBERS, "doomed").unwrap().is_some();
        sightings.fetch_add(is_seen.into(), SeqCst);
        is_seen
    };
    let mut unrelated_runs = 0;
    let (doomed, read, error, panic, write, unrelated, too_large) = tokio::join!(
        leader.transact(|tx| {
            tx.put(NUMBERS, "doomed", &1);
            tx.put_item("", "key", b"", 1);
            Ok(())
        }),
        leader.transact(|tx| Ok(sees_it(tx))),
        leader.try_transact(|tx| if sees_it(tx) {
            Err(Status::already_exists(""))
        } else {
            Ok(())
        }),
        leader.transact(|tx| if sees_it(tx) {
            panic!("as requested")
        } else {
            Ok(())
        }),
        leader.transact(|tx| tx.insert(NUMBERS, "copy", &sees_it(tx).into())),
        leader.transact(|tx| {
            unrelated_runs += 1;
            increment(tx)
        }),
        leader.transact(|tx| tx.insert(BYTES, "a", &vec![0; usize::from(sees_it(tx)) << 21])),
    );
    assert!(matches!(doomed, Err(StoreError::Invalid(_))));
    assert_eq!(sightings.load(SeqCst), 5);
    error.unwrap();
    assert_eq!(
        (read, panic, write, too_large),
        (Ok(false), Ok(()), Ok(()), Ok(()))
    );
    assert_eq!((unrelated, unrelated_runs), (Ok(1), 1));
    assert_eq!(
        (stored(&leader, "doomed").await, stored(&leader, "copy").await),
        (None, Some(0))
    );
}

#[tokio::test]
async fn a_failed_closure_writes_nothing_and_a_dropped_caller_blocks_no_other() {
    let (_cluster, leader) = single_threaded().await;
    let failures: [(fn(&mut Transaction<'_>) -> Result<(), StoreError>, &str); 7] = [
        (
            |tx| tx.insert(NUMBERS, "count", &1),
            "the row /tables/numbers/count already exists",
        ),
        (|tx| tx.insert(BYTES, "a", &vec![0; 2 << 20]), "at most 1572864"),
        (|tx| tx.insert(NUMBERS, &"k".repeat(5_000), &1), "1 to 4096"),
        (
            |tx| tx.insert(Table::new("floats"), "a", &f64::NAN),
            "cannot store",
        ),
        (
            |tx| tx.get(Table::<bool>::new("numbers"), "count").map(drop),
            "cannot be decoded",
        ),
        (
            |tx| (0..10_000).try_for_each(|key| tx.get(NUMBERS, &key.to_string()).map(drop)),
            "at most 10000",
        ),
        (
            |tx| (0..).try_for_each(|_| tx.id().map(drop)),
            "at most 1000000 ids",
        ),
    ];
    for (fail, want) in failures {
        let error = leader
            .transact(|tx| increment(tx).and_then(|_| fail(tx)))
            .await
            .unwrap_err();
        assert!(error.to_string().contains(want), "{error}");
    }
    let panics = leader.transact::<()>(|tx| panic!("as requested, after {:?}", increment(tx)));
    assert!(AssertUnwindSafe(panics).catch_unwind().await.is_err());
    assert_eq!(stored(&leader, "count").await, None);

    assert_eq!(leader.transact(increment).now_or_never(), None);
    assert_eq!(leader.transact(increment).await, Ok(2));
}

#[tokio::test]
async fn rows_and_pool_items_commit_together() {
    let (cluster, leader) = single_threaded().await;
    let items = || {
        let pool = unstable::replica(cluster.at(0))
            .stale_image()
            .unwrap()
            .pool("pool")
            .unwrap();
        Vec::from_iter(
            ["1", "2", "7", "8"]
                .into_iter()
                .filter(|key| pool.item(key).is_some()),
        )
    };
    let add = |tx: &mut Transaction<'_>| {
        let count = increment(tx)?;
        tx.put_item("pool", &count.to_string(), b"", 1);
        Ok(count)
    };
    // This write enters the log first, unseen by the closure, whose first run must then leave no item.
    let put = KvPut {
        key: "/tables/numbers/count".into(),
        value: "6".into(),
        ..KvPut::default()
    };
    let outside = KvTxn {
        success: vec![KvOp::Put(put)],
        ..KvTxn::default()
    }
    .into();
    let deadline = tokio::time::Instant::now() + LONG;
    let overtake = unstable::replica(cluster.at(0)).propose_in_term(&outside, leader.term(), false, deadline);
    let (_, added) = tokio::join!(overtake, leader.transact(add));
    assert_eq!((added, items()), (Ok(7), vec!["7"]));
    for (weight, want) in [(u64::MAX, (Some(7), vec!["7"])), (1, (Some(8), vec!["2", "8"]))] {
        let replaced = leader.transact(|tx| {
            tx.delete_item("pool", "7");
            tx.put_item("pool", "2", b"", weight);
            add(tx)
        });
        assert_eq!(replaced.await.is_ok(), weight == 1);
        assert_eq!((stored(&leader, "count").await, items()), want);
    }
}

#[tokio::test]
async fn a_resent_call_gets_its_response_from_the_next_leader() {
    let service = echo::service(async |call, _| {
        let failed = call.transact::<()>(|_| Err(Status::not_found(""))).await;
        assert_eq!(failed.unwrap_err().code(), Code::NotFound);
        let response = call
            .transact(|tx| Ok(format!("{} {}", increment(tx)?, tx.id()?)))
            .await?;
        assert_eq!(
            call.transact(|_| Ok(())).await.unwrap_err().code(),
            Code::InvalidArgument
        );
        Ok(response)
    });
    let cluster = Cluster::start(3, |_, builder| builder.leader_service(service.clone())).await;
    let send = async |replica| {
        let mut request = Request::new(String::new());
        request
            .metadata_mut()
            .insert("quorate-request-id", format!("{:032x}-1", 7).parse().unwrap());
        call(cluster.channel(replica), request).await.unwrap()
    };
    let (first, old) = (cluster.leader().await, cluster.guard().await);
    let mut responses = join_all([first; 4].map(&send)).await;
    let mut last_id = old.transact(|tx| tx.id()).await.unwrap();
    for next in [(first + 1) % 3, first] {
        cluster.transfer_to(next).await;
        responses.push(send(next).await);
        assert_eq!(old.transact(increment).await, Err(StoreError::NotLeader));
        assert_eq!(old.ids(1).await, Err(StoreError::NotLeader));
        assert_eq!(old.timestamp().await, Err(StoreError::NotLeader));
        let id = cluster.guard().await.transact(|tx| tx.id()).await.unwrap();
        assert!(std::mem::replace(&mut last_id, id) < id);
    }
    assert_eq!(BTreeSet::from_iter(responses).len(), 1);
    assert_eq!(stored(&old, "count").await, Some(1));
}

#[tokio::test]
async fn a_leader_without_a_majority_returns_no_result_of_a_closure() {
    let mut cluster = Cluster::start(3, |_, builder| builder).await;
    let (number, leader) = (cluster.leader().await, cluster.guard().await);
    leader.transact(increment).await.unwrap();
    for follower in [number + 1, number + 2] {
        cluster.running[follower % 3].take().unwrap().shutdown().await;
    }
    let both = pin!(async {
        tokio::join!(
            leader.transact(increment),
            leader.transact(|tx| tx.get(NUMBERS, "count"))
        )
    });
    let (write, read) = soon(both).await;
    assert!(write.is_err() && read.is_err(), "{write:?} {read:?}");
}

#[tokio::test]
async fn a_full_store_accepts_a_call_that_deletes() {
    let service = echo::service(async |call, text| {
        call.transact(|tx| {
            match text.as_str() {
                "delete" => tx.delete(BYTES, "event"),
                "delete with an event" => {
                    tx.delete(BYTES, "a");
                    tx.put(BYTES, "event", &vec![0; 100]);
                }
                "lease" => {
                    tx.put(NUMBERS, "lease", &1);
                    increment(tx)?;
                }
                "release" => {
                    tx.delete(NUMBERS, "lease");
                    increment(tx)?;
                }
                key => tx.put(BYTES, key, &vec![0; 1 << 20]),
            }
            Ok(String::new())
        })
        .await
    });
    let cluster = Cluster::start(1, |_, builder| {
        builder
            .kv_quota_bytes(Some(1 << 20))
            .leader_service(service.clone())
    })
    .await;
    let full = Some(Code::ResourceExhausted);
    for (text, want) in [
        ("lease", None),
        ("a", None),
        ("b", full),
        ("a", None),
        ("a", full),
        ("release", None),
        ("release", full),
        ("delete with an event", None),
        ("delete with an event", full),
        ("delete", None),
    ] {
        let result = call(
            cluster.client.leader_channel().with_request_ids(),
            text.to_owned(),
        )
        .await;
        assert_eq!(result.err().map(|status| status.code()), want, "{text}");
    }
}

#[tokio::test]
async fn transactions_that_the_cluster_rejects_starve_no_other() {
    let (_cluster, leader) = single_threaded().await;
    let fill = leader.transact(|tx| {
        (0..256).for_each(|pool| tx.put_item(&format!("pool-{pool}"), "a", b"", 1));
        Ok(())
    });
    fill.await.unwrap();
    let rejected = join_all((0..8).map(|_| async {
        loop {
            let result = leader.transact(|tx| increment(tx).map(|_| tx.put_item("one-more", "a", b"", 1)));
            assert!(matches!(
                result.await,
                Err(StoreError::Invalid(_) | StoreError::Full(_))
            ));
        }
    }));
    let valid = async {
        for want in 1..=10 {
            let mut runs = 0;
            let count = leader.transact(|tx| increment(tx).inspect(|_| runs += 1)).await;
            assert_eq!(count, Ok(want));
            assert!(runs <= 3, "{runs} runs");
        }
    };
    tokio::select! {
        biased;
        _ = rejected => unreachable!(),
        () = soon(valid) => {}
    }
}
