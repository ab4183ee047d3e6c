//! Tables, transactions and watches.

use quorate::{StoreError, Table, Transaction};
use quorate_api::etcdserverpb::{RangeRequest, kv_client::KvClient};

use crate::cluster::{Cluster, NUMBERS, put, soon, write};

#[tokio::test]
async fn a_follower_reads_and_watches_what_etcd_clients_see() {
    let mut cluster = Cluster::start(3, |_, builder| builder).await;
    let follower = (cluster.leader().await + 1) % 3;
    let store = cluster.at(follower).store();
    let mut watch = store.watch(NUMBERS, 0);
    let leader = cluster.guard().await;
    let fill = write(&leader, |tx| {
        tx.put(Table::new("numbers2"), "000", &true);
        (0..128).for_each(|number| tx.put(NUMBERS, &format!("{number:03}"), &number));
    });
    fill.await.unwrap();
    let revision = store.get(NUMBERS, "000").await.unwrap().unwrap().revision;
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
    let delete = write(&leader, |tx| {
        tx.put(NUMBERS, "007", &8);
        tx.delete(NUMBERS, "007");
    });
    delete.await.unwrap();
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
    assert!(soon(store.read()).await.is_err());
}

#[tokio::test]
async fn limits_give_errors_and_a_full_store_still_deletes() {
    const BYTES: Table<Vec<u8>> = Table::raw("");
    let cluster = Cluster::start(1, |_, builder| builder.kv_quota_bytes(Some(1 << 20))).await;
    let (store, leader) = (cluster.at(0).store(), cluster.guard().await);
    let invalid: [(fn(&mut Transaction<'_>), &str); 4] = [
        (|tx| tx.put(NUMBERS, &"k".repeat(5_000), &1), "1 to 4096"),
        (|tx| tx.delete(BYTES, ""), "1 to 4096"),
        (|tx| tx.put(BYTES, "b", &vec![0; 2 << 20]), "at most 1572864"),
        (|tx| tx.put(Table::new("floats"), "b", &f64::NAN), "unreadable"),
    ];
    for (change, want) in invalid {
        let result = write(&leader, |tx| {
            tx.put(NUMBERS, "a", &1);
            change(tx);
        });
        let result = result.await;
        assert!(
            matches!(&result, Err(StoreError::Invalid(why)) if why.contains(want)),
            "{result:?}"
        );
    }
    assert_eq!(store.get(NUMBERS, "a").await, Ok(None));

    let put_large = || {
        write(&leader, |tx| {
            tx.put(BYTES, "/tables/numbers/a", &vec![0; 1 << 20])
        })
    };
    put_large().await.unwrap();
    assert!(matches!(
        store.get(NUMBERS, "a").await,
        Err(StoreError::Undecodable { .. })
    ));
    assert!(matches!(put(&leader, "b", 1).await, Err(StoreError::Full(_))));
    for is_within_headroom in [true, false] {
        assert_eq!(put_large().await.is_ok(), is_within_headroom);
    }
    write(&leader, |tx| tx.delete(NUMBERS, "a")).await.unwrap();
}

#[tokio::test]
async fn a_deposed_leader_cannot_commit_even_when_its_replica_leads_again() {
    let cluster = Cluster::start(3, |_, builder| builder).await;
    let (first, old) = (cluster.leader().await, cluster.guard().await);
    put(&old, "a", 1).await.unwrap();
    for next in [(first + 1) % 3, first] {
        cluster.transfer_to(next).await;
        assert_eq!(put(&old, "a", 2).await, Err(StoreError::NotLeader));
    }
    let new = cluster.guard().await;
    assert!(new.token() > old.token());
    put(&new, "b", 1).await.unwrap();
    assert_eq!(new.store().get(NUMBERS, "a").await.unwrap().unwrap().value, 1);
}
