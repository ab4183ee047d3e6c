//! Collects the cluster's history from a single watch.
//!
//! Changes are kept in delivery order, until the workload signals its end by altering a *marker* database.
//! A watch that ends early or restarts is an error, so the history never has a silent gap.

use std::time::Duration;

use quorate_client::{Client, OnCompaction, WatchItem, v1};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time;

use super::actor::VALUE_PROPERTY;
use crate::error::KitError;
use crate::record::Change;

#[derive(Debug)]
pub(super) struct HistoryCollector {
    task: JoinHandle<()>,
    collected: oneshot::Receiver<Result<Vec<Change>, String>>,
}

impl HistoryCollector {
    /// Collects the changes of resources named with `prefix`, until the database `end_marker` changes.
    pub(super) fn start(client: &Client, from_revision: u64, prefix: &str, end_marker: String) -> Self {
        let kinds = [v1::ResourceKind::Database, v1::ResourceKind::Collection];
        let request = v1::WatchRequest {
            from_revision,
            kinds: kinds.map(Into::into).to_vec(),
            ..Default::default()
        };
        let mut watch = client.watch(request, OnCompaction::End);
        let prefix = prefix.to_owned();
        let (done, collected) = oneshot::channel();
        let task = tokio::spawn(async move {
            let mut history = Vec::new();
            let ended = loop {
                match watch.next().await {
                    Some(Ok(WatchItem::Events { events, .. })) => {
                        let changes = events.iter().filter_map(change_of);
                        let ours = changes.filter(|change| change.key.starts_with(&prefix));
                        history.extend(ours);
                        if let Some(end) = history.iter().position(|change| change.key == end_marker) {
                            history.truncate(end);
                            break Ok(history);
                        }
                    }
                    Some(Ok(WatchItem::Synced { .. })) => {}
                    Some(Ok(item)) => break Err(format!("{item:?} came after {} changes", history.len())),
                    Some(Err(error)) => break Err(error.to_string()),
                    None => break Err("the stream ended".to_owned()),
                }
            };
            // The receiver is gone if the test was abandoned.
            let _ = done.send(ended);
        });
        Self { task, collected }
    }

    pub(super) async fn finish(&mut self, timeout: Duration) -> Result<Vec<Change>, KitError> {
        match time::timeout(timeout, &mut self.collected).await {
            Ok(Ok(Ok(history))) => Ok(history),
            Ok(Ok(Err(why))) => Err(KitError::Watch(why)),
            Ok(Err(_)) => Err(KitError::Watch("its task failed".to_owned())),
            Err(_) => Err(KitError::Watch(format!(
                "the change of the marker was not delivered within {timeout:?}"
            ))),
        }
    }
}

impl Drop for HistoryCollector {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Returns the change in an event, if it sets a database's test property or creates a collection.
fn change_of(event: &v1::Event) -> Option<Change> {
    use v1::resource::Kind;
    let kind = |resource: &Option<v1::Resource>| resource.as_ref().and_then(|resource| resource.kind.clone());
    let revision = event.revision;
    match (kind(&event.before), kind(&event.after)?) {
        (before, Kind::Database(after)) => {
            let value = after.properties.get(VALUE_PROPERTY)?.clone();
            let old = match before {
                Some(Kind::Database(before)) => before.properties.get(VALUE_PROPERTY).cloned(),
                _ => None,
            };
            (old.as_ref() != Some(&value)).then_some(Change {
                revision,
                key: after.name,
                value,
            })
        }
        (None, Kind::Collection(after)) => Some(Change {
            revision,
            key: after.name.clone(),
            value: after.name,
        }),
        _ => None,
    }
}
