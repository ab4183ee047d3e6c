//! Connects the session timers with the API. These are not methods, because those of [`Replica`] are stable.

use std::sync::Arc;

use quorate_coordinator::LeaseId;
use quorate_host::Connection;
use tokio::sync::broadcast;

use super::handle::Replica;
use crate::base::expiry::Expiry;
use crate::services::client_processes::ProcessStream;
use crate::services::leases::sessions::Sessions;

/// Records that the client process `id` has opened a topology stream on `connection`.
#[must_use]
pub fn track_process(replica: &Replica, id: u64, connection: Connection) -> ProcessStream {
    replica.inner().client_processes.on_stream_opened(id, connection)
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
