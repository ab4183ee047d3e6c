//! Data versions, and replicas that run different builds of one program.

use std::time::Duration;

use futures_util::FutureExt;
use quorate::{Builder, StoreError, Table, View};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tonic::Response;

use crate::cluster::{Cluster, NUMBERS, WAIT, soon, write};
use crate::echo;

#[derive(Serialize, Deserialize)]
enum Old {
    Delete,
}

#[derive(Serialize, Deserialize)]
enum New {
    Delete,
    Compact,
}

/// A program whose calls return `name`, and whose task deletes the partition once the view has no topic.
fn program<T: Serialize + DeserializeOwned + Send + 'static>(
    builder: Builder,
    name: &'static str,
) -> Builder {
    let view = View::of(
        Table::<T>::new("topics"),
        |(topics, _): &mut (i32, bool), change| {
            *topics += i32::from(change.new.is_some()) - i32::from(change.old.is_some());
        },
    )
    .and(NUMBERS, |(_, has_partition), change| {
        *has_partition = change.new.is_some()
    });
    let service = echo::service(move |_, _| async move { Ok(Response::new(name.to_owned())) });
    builder
        .view(&view)
        .leader_service(service)
        // The same decision from a watch.
        .leader_task(|leader| async move {
            let store = leader.store();
            let mut topics = store.watch(Table::<T>::new("topics"), store.read_local()?.revision());
            while topics.next().await?.iter().all(|change| change.new.is_some()) {}
            write(&leader, |tx| tx.delete(NUMBERS, "partition")).await?;
            Ok(())
        })
        .leader_task(move |leader| {
            let view = view.clone();
            async move {
                view.wait_for(|state| (*state == (0, true)).then_some(())).await;
                write(&leader, |tx| tx.delete(NUMBERS, "partition")).await?;
                Ok(())
            }
        })
}

/// Replica 2 has the new build, and replica 0 leads.
async fn half_upgraded() -> Cluster {
    let cluster = Cluster::start(3, |number, builder| match number {
        2 => program::<New>(builder, "new"),
        _ => program::<Old>(builder, "old"),
    })
    .await;
    cluster.transfer_to(0).await;
    let rows = [
        ("/tables/numbers/partition", Some("1")),
        ("/tables/topics/a", Some(r#""Delete""#)),
    ];
    cluster.etcd_write(&rows).await;
    cluster
}

async fn has_partition(cluster: &Cluster) -> bool {
    cluster
        .at(0)
        .store()
        .get(NUMBERS, "partition")
        .await
        .unwrap()
        .is_some()
}

#[tokio::test]
async fn an_old_build_leaves_a_new_variant_to_the_new_build_and_waits_for_it_until_an_override() {
    let mut cluster = half_upgraded().await;
    cluster.etcd_put("/tables/topics/a", r#""Compact""#).await;
    assert_eq!(cluster.call("").await.unwrap(), "new");
    cluster.offer_leadership(1).await;
    assert_eq!(cluster.call("").await.unwrap(), "new");

    cluster.stop(2).await;
    cluster.restart_with(1, |builder| builder).await;
    let error = cluster.call("").await.unwrap_err();
    assert!(
        error.message().contains("cannot decode the row /tables/topics/a"),
        "{error}"
    );
    cluster.assert_no_transfer(Duration::from_secs(1)).await;
    cluster.restart_with(2, |builder| builder).await;
    WAIT.until("replica 2 leads", async || cluster.leads(2)).await;
    assert_eq!(cluster.call("").await.unwrap(), "new");
    assert!(has_partition(&cluster).await);

    cluster.stop(2).await;
    cluster
        .warning(0, "`etcdctl put /quorate/skip-undecodable-rows now`")
        .await;
    cluster.etcd_put("/quorate/skip-undecodable-rows", "now").await;
    WAIT.until("the partition is gone", async || !has_partition(&cluster).await)
        .await;
    assert_eq!(cluster.call("").await.unwrap(), "old");
    cluster.etcd_put("/tables/topics/later", "\"Compact\"").await;
    assert!(
        cluster
            .call("")
            .await
            .unwrap_err()
            .message()
            .contains("topics/later")
    );
}

#[tokio::test]
async fn a_row_that_no_build_decodes_stops_leader_code_until_it_is_repaired() {
    let cluster = Cluster::start(1, |_, builder| program::<Old>(builder, "old")).await;
    cluster.etcd_put("/tables/topics/typo", "{").await;
    let error = cluster.call("").await.unwrap_err();
    assert!(
        error.message().contains("`etcdctl del ") && error.message().contains("/tables/topics/typo"),
        "{error}"
    );
    cluster.etcd_write(&[("/tables/topics/typo", None)]).await;
    assert_eq!(cluster.call("").await.unwrap(), "old");
    assert!(!cluster.warnings(0).contains("cannot decode"));
}

#[tokio::test]
async fn the_version_rises_only_with_every_member_and_then_excludes_older_builds() {
    let mut cluster = Cluster::start(3, |number, builder| {
        let service = echo::service(move |_, _| async move { Ok(Response::new(number.to_string())) });
        builder
            .data_version(if number == 2 { 1 } else { 2 })
            .leader_service(service)
    })
    .await;
    let store = cluster.at(0).store();
    let assert_rejected = async |version, want| {
        let error = store.raise_data_version(version).await.unwrap_err().to_string();
        assert!(error.contains(want), "{error}");
        assert_eq!(store.read().await.unwrap().data_version(), Ok(0));
    };
    assert_rejected(3, "this build supports only 2").await;
    assert_rejected(2, "r2 supports only 1").await;
    cluster.stop(2).await;
    assert_rejected(1, "r2 does not respond").await;
    cluster.restart_with(2, |builder| builder.data_version(2)).await;
    let raises = [2, 1, 2].map(|version| store.raise_data_version(version));
    futures_util::future::try_join_all(raises).await.unwrap();
    assert_eq!(store.read().await.unwrap().data_version(), Ok(2));
    drop(store);

    // The one new replica needs the vote of the old one.
    cluster.restart_with(2, |builder| builder).await;
    cluster
        .warning(2, "data version 2 and this build supports only 1")
        .await;
    cluster.stop(1).await;
    assert_eq!(cluster.call("").await.unwrap(), "0");
    cluster.offer_leadership(2).await;
    assert_eq!(cluster.call("").await.unwrap(), "0");

    cluster.restart_with(0, |builder| builder.data_version(1)).await;
    assert!(
        cluster
            .call("")
            .await
            .unwrap_err()
            .message()
            .contains("supports only 1")
    );
    cluster.assert_no_transfer(Duration::from_secs(1)).await;
    cluster.etcd_put("/quorate/data-version", "one").await;
    assert!(
        cluster
            .call("")
            .await
            .unwrap_err()
            .message()
            .contains("not a number")
    );
    cluster.etcd_put("/quorate/data-version", "1").await;
    cluster.call("").await.unwrap();
}

#[tokio::test]
async fn a_backup_carries_the_version() {
    let mut cluster = Cluster::start(1, |_, builder| builder.data_version(3)).await;
    cluster.at(0).store().raise_data_version(3).await.unwrap();
    let (mut download, mut bytes) = (cluster.client.snapshots().save().await.unwrap(), Vec::new());
    while let Some(chunk) = download.chunk().await.unwrap() {
        bytes.extend(chunk);
    }
    let directory = tempfile::tempdir().unwrap();
    let (file, data) = (directory.path().join("backup"), directory.path().join("data"));
    std::fs::write(&file, bytes).unwrap();
    let members = [cluster.at(0).member_config().clone()];
    quorate::unstable::backup::restore(&file, &data, &members[0].name, &members, "token")
        .await
        .unwrap();
    cluster
        .restart_with(0, |builder| builder.data_dir(data).data_version(2))
        .await;
    cluster
        .warning(0, "data version 3 and this build supports only 2")
        .await;
}

fn assert_names_row<T: std::fmt::Debug>(result: Result<T, StoreError>, want: &str) {
    assert!(
        matches!(&result, Err(StoreError::Undecodable { key, .. }) if key == want),
        "{result:?}"
    );
}

#[tokio::test]
async fn a_watch_stops_before_an_undecodable_row_and_starts_again_after_its_repair() {
    let cluster = Cluster::start(1, |_, builder| builder).await;
    let (store, bad) = (cluster.at(0).store(), "/tables/numbers/bad");
    let mut watch = store.watch(NUMBERS, 0);
    let before = cluster.etcd_put_number("a", 1).await;
    let rows = [("/tables/numbers/b", Some("1")), (bad, Some("true"))];
    let mut later = store.watch(NUMBERS, cluster.etcd_write(&rows).await);
    assert_eq!(soon(watch.next()).await.unwrap().len(), 1);
    for _ in 0..2 {
        assert_names_row(soon(watch.next()).await, bad);
        assert_eq!(watch.revision(), before);
    }
    cluster
        .warning(0, "cannot decode the row /tables/numbers/bad")
        .await;

    let repaired = cluster.etcd_write(&[(bad, None)]).await;
    assert_eq!(soon(watch.next()).await, Err(StoreError::Compacted));
    assert_eq!(soon(later.next()).await, Err(StoreError::Compacted));
    cluster.etcd_put_number("c", 1).await;
    assert_eq!(
        soon(store.watch(NUMBERS, repaired).next()).await.unwrap().len(),
        1
    );
}

#[tokio::test]
async fn a_view_and_a_watch_skip_a_row_only_on_request_and_tell_it_from_a_deletion() {
    let view =
        View::of(NUMBERS, |_, _| {}).and_undecodable(NUMBERS, |bad: &mut Option<String>, key, is_bad| {
            *bad = is_bad.then(|| key.to_owned());
        });
    let view = view.without_thread();
    let mut cluster = Cluster::start(1, |_, builder| builder.view(&view)).await;
    let [a, b] = ["/tables/numbers/a", "/tables/numbers/b"];
    let revision = cluster.etcd_write(&[(a, Some("1")), (b, Some("1"))]).await;
    cluster.etcd_write(&[(a, Some("true")), (b, None)]).await;
    assert_names_row(view.try_read(Clone::clone).await, a);
    cluster.restart_with(0, |builder| builder).await;
    assert_names_row(view.try_read(Clone::clone).await, a);
    let mut watch = cluster.at(0).store().watch(NUMBERS, revision);
    assert_names_row(soon(watch.next()).await, a);
    let mut read = Box::pin(view.read(Clone::clone));
    assert_eq!((&mut read).now_or_never(), None);

    cluster.etcd_put("/quorate/skip-undecodable-rows", "now").await;
    assert_eq!(soon(read).await.unwrap(), "a");
    let changes = soon(watch.next()).await.unwrap();
    assert_eq!(
        [changes[0].is_deletion(), changes[1].is_deletion()],
        [false, true]
    );
    cluster.warning(0, "/tables/numbers/a is skipped").await;
    cluster.etcd_write(&[(a, None)]).await;
    assert_eq!(view.read(Clone::clone).await, None);

    cluster.etcd_put(b, "true").await;
    assert_names_row(view.try_read(Clone::clone).await, b);
    assert_names_row(soon(watch.next()).await, b);
}

#[tokio::test]
async fn a_priority_counts_only_while_the_build_supports_the_data_version() {
    let mut cluster = Cluster::start(3, |_, builder| program::<New>(builder.data_version(2), "new")).await;
    cluster.transfer_to(0).await;
    cluster.at(0).store().raise_data_version(2).await.unwrap();
    cluster
        .restart_with(1, |builder| builder.data_version(1).leader_priority(2))
        .await;
    cluster
        .restart_with(2, |builder| builder.leader_priority(1))
        .await;
    WAIT.until("replica 2 leads", async || cluster.leads(2)).await;
    cluster.assert_no_transfer(Duration::from_secs(13)).await;
}
