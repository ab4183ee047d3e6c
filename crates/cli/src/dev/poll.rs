//! Polls each replica's status four times a second, and reports leader changes as they happen.
//!
//! Each replica has its own poller, with one request in flight, so a paused replica delays no other poller.

use std::time::Duration;

use quorate_client::Client;
use quorate_types::NodeId;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::event::{Event, LeaderTerm};
use super::monotonic_time::MonotonicTime;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The event queue. It is bounded, and senders wait when it is full.
pub(super) type EventSender = mpsc::Sender<(MonotonicTime, Event)>;

/// Sends an event with the current time. Returns false if the receiver is gone.
pub(super) async fn emit(events: &EventSender, event: Event) -> bool {
    events.send((MonotonicTime::now(), event)).await.is_ok()
}

/// Starts the pollers. `nodes` must be in the order of the replicas' indexes.
pub(super) fn start(
    tasks: &mut JoinSet<()>,
    client: &Client,
    nodes: impl Iterator<Item = NodeId>,
    events: &EventSender,
) {
    for (replica, node) in nodes.enumerate() {
        tasks.spawn(poll_status(
            client.with_deadline(REQUEST_TIMEOUT),
            replica,
            node,
            events.clone(),
        ));
    }
    tasks.spawn(watch_leader(client.clone(), events.clone()));
}

async fn poll_status(client: Client, replica: usize, node: NodeId, events: EventSender) {
    let mut ticker = interval(POLL_INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticker.tick().await;
        let response = client.cluster().status(node).await;
        let response = response.map(Box::new).map_err(|error| error.to_string());
        if !emit(&events, Event::Status { replica, response }).await {
            return;
        }
    }
}

async fn watch_leader(client: Client, events: EventSender) {
    let mut leaders = client.leader();
    loop {
        let leader = leaders.borrow_and_update().clone();
        let leader = leader.map(|leader| LeaderTerm {
            node: leader.node.0,
            term: leader.term.0,
        });
        if !emit(&events, Event::Leader(leader)).await || leaders.changed().await.is_err() {
            return;
        }
    }
}
