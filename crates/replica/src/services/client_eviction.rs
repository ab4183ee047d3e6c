//! The leader's job that evicts client sessions, whose cached results deduplicate retried writes. It evicts
//! those that have long been idle, and the least recently used ones if there are too many.

use std::time::Duration;

use quorate_machine::Command;
use quorate_types::limits::CLIENT_IDLE_MS;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::context::JobContext;

const INTERVAL: Duration = Duration::from_secs(10);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn run(context: JobContext, term_ended: CancellationToken) {
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = term_ended.cancelled() => return,
        }
        let idle = {
            let image = context.applied_state.image();
            match context.proposer.clock.has_measured(CLIENT_IDLE_MS) {
                true => image.clients_to_evict(),
                false => image.clients_above_limit(),
            }
        };
        if idle.is_empty() {
            continue;
        }
        let count = idle.len();
        let command = Command::EvictClients { clients: idle };
        let deadline = Instant::now() + PROPOSE_TIMEOUT;
        match context.proposer.propose(&command, None, deadline).await {
            Ok(_) => tracing::info!(clients = count, "evicted idle clients"),
            // The next check finds the remaining clients.
            Err(error) => tracing::debug!(%error, "could not evict idle clients"),
        }
    }
}
