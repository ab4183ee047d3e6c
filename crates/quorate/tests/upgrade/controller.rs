//! What both releases of the partition controller share. Each call adds a partition to a topic, and a leader task
//! deletes the partitions whose topic the view lacks.

#[allow(dead_code, clippy::unwrap_used)]
#[path = "../embedding/echo.rs"]
mod echo;

use std::collections::BTreeSet;

use quorate::{
    Builder, LeaderGuard, ReadTables, Report, RowChange, StoreError, Table, TaskError, Transaction, View,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::Response;

const PARTITIONS: Table<()> = Table::new("partitions");

#[derive(Default)]
struct Keys {
    topics: BTreeSet<String>,
    partitions: BTreeSet<String>,
}

fn track<T>(keys: &mut BTreeSet<String>, change: RowChange<T>) {
    if let Some(old) = change.old {
        keys.remove(&old.key);
    }
    keys.extend(change.new.map(|row| row.key));
}

async fn delete_orphans(leader: LeaderGuard, view: View<Keys>) -> Result<(), TaskError> {
    loop {
        let orphan = view.wait_for(|keys| {
            keys.partitions
                .iter()
                .find(|key| !keys.topics.contains(&key[..1]))
                .cloned()
        });
        let orphan = orphan.await;
        let deletion = leader.transact(|tx| {
            tx.delete(PARTITIONS, &orphan);
            Ok(())
        });
        deletion.await?;
    }
}

/// The number of a topic's partitions and its stored row, as a JSON array.
fn show(tables: &impl ReadTables, topic: &str) -> Result<String, StoreError> {
    let row = tables.get(Table::<serde_json::Value>::new("topics"), topic)?;
    Ok(serde_json::json!([tables.prefix(PARTITIONS, topic).count(), row]).to_string())
}

/// Waits until the lowest report in the pool `partitions` is known, and is at least `wanted`.
async fn wait_for_minimum(leader: &LeaderGuard, wanted: u64) -> Result<(), StoreError> {
    let position = |report: &Option<Report>| Some(u64::from_be_bytes(*report.as_ref()?.data.first_chunk()?));
    let mut watch = leader.watch_reports("partitions", "");
    let reached = watch.wait_for(|reports| reports.values().map(position).min().flatten() >= Some(wanted));
    reached.await.map(drop)
}

/// A request is `raise`, `show TOPIC`, `minimum NUMBER`, or the key of a partition, whose first letter names the topic.
pub(crate) fn configure<T: Default + Serialize + DeserializeOwned + 'static>(
    builder: Builder,
    update: fn(&Transaction<'_>, &mut T) -> Result<&'static str, StoreError>,
) -> Builder {
    let topics = Table::<T>::new("topics");
    let view = View::of(topics, |keys: &mut Keys, change| track(&mut keys.topics, change))
        .and(PARTITIONS, |keys, change| track(&mut keys.partitions, change));
    let service = echo::service(move |call, key| async move {
        if key == "raise" {
            call.leader().store().raise_data_version(1).await?;
            return Ok(Response::new(key));
        }
        if let Some(topic) = key.strip_prefix("show ") {
            return Ok(Response::new(show(&call.leader().store().read().await?, topic)?));
        }
        if let Some(Ok(wanted)) = key.strip_prefix("minimum ").map(str::parse) {
            wait_for_minimum(call.leader(), wanted).await?;
            return Ok(Response::new(key));
        }
        call.transact(|tx| {
            let mut topic = tx.get(topics, &key[..1])?.unwrap_or_default();
            let release = update(tx, &mut topic)?;
            tx.put(topics, &key[..1], &topic);
            tx.put(PARTITIONS, &key, &());
            Ok(release.to_owned())
        })
        .await
    });
    builder
        .view(&view)
        .leader_service(service)
        .leader_task(move |leader| delete_orphans(leader, view.clone()))
}
