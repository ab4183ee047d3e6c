//! Figures on this replica's writes and peer connections, for etcd's metrics.

use quorate_types::NodeId;

use super::handle::Replica;
use crate::consensus::liveness::peer_table::LinkTotals;

impl Replica {
    /// The bytes that this replica has sent to its peers, and those that it has received.
    #[must_use]
    pub fn peer_bytes(&self) -> (u64, u64) {
        let traffic = &self.inner.peer_table.traffic;
        (traffic.sent.get(), traffic.received.get())
    }

    /// What the liveness link to `peer` has measured.
    #[must_use]
    pub fn link_totals(&self, peer: NodeId) -> LinkTotals {
        self.inner.peer_table.totals(peer)
    }

    /// The writes of this replica's etcd clients that wait for their outcome.
    #[must_use]
    pub fn pending_writes(&self) -> usize {
        self.components()
            .map_or(0, |components| components.forwarder.admission.in_flight())
    }
}
