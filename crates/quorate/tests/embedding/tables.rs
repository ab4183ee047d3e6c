//! Tables, transactions and watches.

use quorate::{StoreError, Table, Txn};
use quorate_api::etcdserverpb::{RangeRequest, kv_client::KvClient};

use crate::cluster::{Cluster, NUMBERS, put, soon};

#[tokio::test]
async fn a_follower_writes_reads_and_watches_what_etcd_clients_see() {
    let mut cluster = Cluster::start(3, |_, builder| builder).await;
    let follower = (cluster.leader().await + 1) % 3;
    let store = cluster.at(follower).store();
    let mut watch = store.watch(NUMBERS, 0);
    let neighbour = Txn::new().put(Table::new("numbers2"), "000", &true);
    let txn = (0..128).fold(neighbour, |txn, number| {
        txn.put(NUMBERS, &format!("{number:03}"), &number)
    });
    let revision = store.txn(txn).await.unwrap();
    assert_eq!(
        (soon(watch.next()).await.unwrap().len(), watch.revision()),
        (128, revision)
    );

    let snapshot = store.read().await.unwrap();
    let values = snapshot.range(NUMBERS, ..).map(|row| row.unwrap().value);
    assert!(values.eq(0..128));
    assert_eq!(snapshot.range(NUMBERS, "010".."100").count(), 90);
    assert_eq!(snapshot.range(NUMBERS, "100".."010").count(), 0);
    assert_eq!(snapshot.get(NUMBERS, "00"), Ok(None));
    let request = RangeRequest {
        key: "/tables/numbers/007".into(),
        ..Default::default()
    };
    let response = KvClient::new(cluster.channel(0)).range(request).await.unwrap();
    assert_eq!(response.into_inner().kvs[0].value, "7");

    let row = snapshot.get(NUMBERS, "007").unwrap().unwrap();
    assert_eq!(
        store.txn(put("x", 1).if_absent(NUMBERS, "007")).await,
        Err(StoreError::Conflict)
    );
    let delete = put("007", 8).if_unchanged(NUMBERS, &row).delete(NUMBERS, "007");
    store.txn(delete.clone()).await.unwrap();
    assert_eq!(store.txn(delete).await, Err(StoreError::Conflict));
    let changes = soon(watch.next()).await.unwrap();
    assert_eq!(
        (changes.len(), &changes[0].old, &changes[0].new),
        (1, &Some(row), &None)
    );

    cluster.running[follower].take().unwrap().shutdown().await;
    assert!(matches!(
        soon(watch.next()).await,
        Err(StoreError::Unavailable(_))
    ));
    assert!(soon(store.txn(put("x", 1))).await.is_err());
}

#[tokio::test]
async fn limits_give_errors_and_a_full_store_still_deletes() {
    const BYTES: Table<Vec<u8>> = Table::raw("");
    let cluster = Cluster::start(1, |_, builder| builder.kv_quota_bytes(Some(1 << 20))).await;
    let (store, leader) = (cluster.at(0).store(), cluster.guard().await);
    for (txn, want) in [
        (put(&"k".repeat(5_000), 1), "1 to 4096"),
        (put("a", 1).delete(BYTES, ""), "1 to 4096"),
        (put("a", 1).put(BYTES, "b", &vec![0; 2 << 20]), "at most 1572864"),
        (
            put("a", 1).put(Table::new("floats"), "b", &f64::NAN),
            "unreadable",
        ),
        (
            (0..10_000).fold(put("a", 1), |txn, _| txn.if_absent(NUMBERS, "a")),
            "at most 10000",
        ),
    ] {
        for result in [store.txn(txn.clone()).await, leader.txn(txn).await] {
            assert!(
                matches!(&result, Err(StoreError::Invalid(why)) if why.contains(want)),
                "{result:?}"
            );
        }
    }
    assert_eq!(store.get(NUMBERS, "a").await, Ok(None));

    leader
        .txn(Txn::new().put(BYTES, "/tables/numbers/a", &vec![0; 1 << 20]))
        .await
        .unwrap();
    assert!(matches!(
        store.get(NUMBERS, "a").await,
        Err(StoreError::Undecodable { .. })
    ));
    assert!(matches!(store.txn(put("b", 1)).await, Err(StoreError::Full(_))));
    assert!(matches!(leader.txn(put("b", 1)).await, Err(StoreError::Full(_))));
    for is_within_headroom in [true, false] {
        let row = store.get(BYTES, "/tables/numbers/a").await.unwrap().unwrap();
        let update = Txn::new()
            .if_unchanged(BYTES, &row)
            .put(BYTES, &row.key, &row.value);
        assert_eq!(leader.txn(update).await.is_ok(), is_within_headroom);
    }
    leader.txn(Txn::new().delete(NUMBERS, "a")).await.unwrap();
}

#[tokio::test]
async fn a_deposed_leader_cannot_commit_even_when_its_replica_leads_again() {
    let cluster = Cluster::start(3, |_, builder| builder).await;
    let (first, old) = (cluster.leader().await, cluster.guard().await);
    old.txn(put("a", 1)).await.unwrap();
    for next in [(first + 1) % 3, first] {
        cluster.transfer_to(next).await;
        assert_eq!(old.txn(put("a", 2)).await, Err(StoreError::NotLeader));
    }
    let new = cluster.guard().await;
    assert!(new.token() > old.token());
    new.txn(put("b", 1)).await.unwrap();
    assert_eq!(new.store().get(NUMBERS, "a").await.unwrap().unwrap().value, 1);
}
