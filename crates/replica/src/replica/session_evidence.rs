//! Connects the session timers with the API. These are not methods, because those of [`Replica`] are stable.

use std::sync::Arc;

use quorate_coordinator::LeaseId;
use quorate_types::Revision;
use tokio::sync::broadcast;

use super::handle::Replica;
use crate::base::expiry::Expiry;
use crate::base::unavailable::Unavailable;
use crate::services::leases::sessions::Sessions;
use crate::state::watch::Watcher;

/// Records that the threads which read keepalives are running. Call it every 250 ms: sessions do not age during a
/// much longer gap.
pub fn record_clients_served(sessions: &Sessions) {
    sessions.lessor.record_clients_served();
}

/// Like [`Replica::watch`], for a task of the replica itself, which clients must not lock out.
pub fn watch_without_limit(replica: &Replica, from: Revision) -> Result<Watcher, Unavailable> {
    Ok(replica.components()?.watches.watch_without_limit(from))
}

/// Undoes [`Sessions::suspect`], unless the session is already expiring.
pub fn restore_session_ttl(sessions: &Sessions, session: LeaseId) {
    sessions.lessor.restore_ttl(session);
}

/// Subscribes to the expiries that `replica` commits while it leads, so that another thread can log them.
#[must_use]
pub fn subscribe_to_expiries(replica: &Replica) -> broadcast::Receiver<Arc<[Expiry]>> {
    replica.inner().expiries.subscribe()
}
