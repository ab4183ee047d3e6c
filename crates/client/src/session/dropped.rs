//! Tells the leader that a worker was dropped while its client lives on. A cancelled stream would cost the whole TTL.

use std::time::Duration;

use tokio::time::timeout;
use tonic::Streaming;

use crate::topology::{Topology, wait_until_closed};

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(1);

/// `send_empty` sends a request without a kind, which the leader takes for a crash.
pub(crate) async fn abandon<T>(topology: &Topology, responses: &mut Streaming<T>, send_empty: impl FnOnce()) {
    send_empty();
    // Dropping the stream would cancel the request.
    let ended = async { while let Ok(Some(_)) = responses.message().await {} };
    let mut views = topology.watch_view();
    tokio::select! {
        biased;
        () = wait_until_closed(&mut views) => {}
        _ = timeout(DELIVERY_TIMEOUT, ended) => {}
    }
}
