//! A feed of the sales as server-sent events. A client resumes it at any replica, with `Last-Event-ID`.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::IntoResponse;
use axum::response::sse::{Event, Sse};
use futures_util::stream;
use quorate::{Handle, KeyStore, StoreError, TableWatch};
use tokio::time::timeout;

use crate::sales::SOLD;

const HEARTBEAT: Duration = Duration::from_secs(5);

/// The tickets sold, by event.
type Sales = BTreeMap<String, u64>;

pub async fn feed(State(handle): State<Handle>, headers: HeaderMap) -> impl IntoResponse {
    let position = headers
        .get("last-event-id")
        .and_then(|id| id.to_str().ok()?.parse().ok());
    let watch = position.map(|revision| follow(handle.store(), revision));
    Sse::new(stream::unfold((handle, watch), async |(handle, watch)| {
        // An error ends the feed, as when this replica stops or is cut off.
        let (name, sales, watch) = next(handle.store(), watch).await.ok()?;
        let event = Event::default().id(watch.revision().to_string()).event(name);
        Some((event.json_data(sales), (handle, Some(watch))))
    }))
}

fn follow(store: &KeyStore, revision: u64) -> TableWatch<u64> {
    store.watch(SOLD, revision).require_leader()
}

/// A `snapshot` replaces all that the client has. `changes` without any are a heartbeat.
async fn next(
    store: &KeyStore,
    watch: Option<TableWatch<u64>>,
) -> Result<(&'static str, Sales, TableWatch<u64>), StoreError> {
    if let Some(mut watch) = watch {
        match timeout(HEARTBEAT, watch.next()).await.unwrap_or(Ok(Vec::new())) {
            Err(StoreError::Compacted) => {}
            changes => {
                let rows = changes?.into_iter().filter_map(|change| change.new);
                return Ok(("changes", rows.map(|row| (row.key, row.value)).collect(), watch));
            }
        }
    }
    let snapshot = store.read().await?;
    let rows = snapshot
        .range(SOLD, ..)
        .map(|row| row.map(|row| (row.key, row.value)));
    Ok((
        "snapshot",
        rows.collect::<Result<_, _>>()?,
        follow(store, snapshot.revision()),
    ))
}
