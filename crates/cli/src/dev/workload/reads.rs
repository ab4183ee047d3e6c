//! The read workload of `quorate dev`: linearizable reads, one at a time.

use std::time::Duration;

use quorate_client::{Client, v1};
use tokio::time::{MissedTickBehavior, interval};

use super::catalog::{ALIAS, DATABASE};
use crate::dev::event::Event;
use crate::dev::poll::{EventSender, emit};

const INTERVAL: Duration = Duration::from_millis(25);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Reads until the event receiver is gone.
pub(in crate::dev) async fn run(client: Client, events: EventSender) {
    let root = client.with_deadline(REQUEST_TIMEOUT).root();
    let mut ticker = interval(INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticker.tick().await;
        let request = v1::DescribeCollectionRequest {
            database: DATABASE.to_owned(),
            name: ALIAS.to_owned(),
            collection_id: 0,
        };
        let event = match root.describe_collection(request).await {
            Ok(_) => Event::ReadCompleted,
            Err(error) => Event::ReadFailed(error.to_string()),
        };
        if !emit(&events, event).await {
            return;
        }
    }
}
