//! Ends the session of a worker that was dropped while its client lives on.
//!
//! The leader sees no crash in that, and would keep the work for the whole TTL. A strict worker needs that time to
//! stop, so its session is left to expire.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use tonic::Streaming;

use crate::timers::OPEN_TIMEOUT;
use crate::topology::{Topology, wait_until_closed};

/// The capacity that marks a strict worker.
pub(crate) const STRICT_CAPACITY: &str = "quorate.strict";
/// The replicas' default grace. As after a crash, a successor of the same name can take the work over meanwhile.
const GRACE: Duration = Duration::from_secs(1);

pub(crate) async fn close_after_grace<T>(
    topology: &Topology,
    responses: &mut Streaming<T>,
    send_close: impl FnOnce(),
) {
    let closing = async {
        sleep(GRACE).await;
        send_close();
        // Dropping the stream would cancel the request.
        while let Ok(Some(_)) = responses.message().await {}
    };
    let mut views = topology.watch_view();
    tokio::select! {
        biased;
        () = wait_until_closed(&mut views) => {}
        _ = timeout(OPEN_TIMEOUT, closing) => {}
    }
}
