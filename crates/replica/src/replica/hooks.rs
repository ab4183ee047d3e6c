//! The hooks through which the servers and the embedding program work with a replica.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_coordinator::LeaseId;
use quorate_host::{CertificateExpiry, Stream};
use quorate_types::{NodeId, Revision};
use tokio::sync::{broadcast, mpsc};

use super::handle::Replica;
use super::peer_server::call_connections::introduce;
use crate::base::expiry::Expiry;
use crate::base::unavailable::Unavailable;
use crate::consensus::health::fitness::Fitness;
use crate::consensus::transport::caller::Caller;
use crate::state::watch::Watcher;

impl Replica {
    /// Sets where the connections go that other members open with [`Self::dial_for_calls`]. Only the first call counts.
    pub fn accept_call_connections(&self, server: mpsc::Sender<(NodeId, Stream)>) {
        self.inner().call_connections.set(server);
    }

    /// Connects to the peer port of the member `to`, and waits until that has accepted this replica.
    pub async fn dial_for_calls(&self, to: NodeId) -> io::Result<Stream> {
        let not_member = || io::Error::other("it is not a member of this cluster");
        let consensus = &self
            .inner()
            .bootstrap
            .components()
            .ok_or_else(not_member)?
            .consensus;
        let member = consensus.member(to).ok_or_else(not_member)?;
        let member = consensus.peer_table.moves.moved(&member).unwrap_or(member);
        let mut stream = consensus.peers.network().dial(&member.peer_address).await?;
        let caller = Caller {
            to,
            ..consensus.peers.me
        };
        introduce(&mut stream, caller).await?;
        Ok(stream)
    }

    /// This replica's leader priority, and the last one that each other member has reported to it.
    #[must_use]
    pub fn leader_priorities(&self) -> Vec<(NodeId, i32)> {
        let Some(components) = self.inner().bootstrap.components() else {
            return Vec::new();
        };
        let consensus = &components.consensus;
        let members = consensus.latest_members().members.into_iter();
        members
            .filter_map(|(member, _)| Some((member.node, consensus.leader_priority(member.node)?)))
            .collect()
    }

    /// How well `node` would lead in place of this replica. A greater value is better.
    #[must_use]
    pub fn successor_fitness(&self, node: NodeId) -> Fitness {
        let components = self.inner().bootstrap.components();
        components.map_or_else(Fitness::default, |components| components.consensus.fitness(node))
    }

    /// For a replica with a program. While `declines` is set, its priority does not count. It can still be elected.
    pub fn decline_leadership(&self, declines: bool) {
        self.inner().program_declines.send_replace(Some(declines));
    }

    /// Waits until this replica leads, and its state has every write that was acknowledged more than `age` ago.
    /// Returns `None` if it has not started, or stops.
    pub async fn wait_for_recent_lead(&self, age: Duration) -> Option<()> {
        let consensus = &self.components().ok()?.consensus;
        consensus.wait_for_recent_majority(age).await
    }

    /// Makes the status and the metrics report these certificates. Only the first call counts.
    pub fn report_certificates(&self, expiries: Box<dyn Fn() -> Vec<CertificateExpiry> + Send + Sync>) {
        let _ = self.inner().certificates.set(expiries);
    }

    /// Like [`Replica::watch`], for a task of the replica itself, which clients must not lock out.
    pub fn watch_without_limit(&self, from: Revision) -> Result<Watcher, Unavailable> {
        Ok(self.components()?.watches.watch_without_limit(from))
    }

    /// Subscribes to the expiries that this replica commits while it leads, so that another thread can log them.
    #[must_use]
    pub fn subscribe_to_expiries(&self) -> broadcast::Receiver<Arc<[Expiry]>> {
        self.inner().expiries.subscribe()
    }

    /// Records that the threads which read keepalives are running. Call it every 250 ms: sessions do not age during a
    /// much longer gap.
    pub fn record_clients_served(&self) {
        if let Ok(sessions) = self.sessions() {
            sessions.lessor.record_clients_served();
        }
    }

    /// Undoes [`Sessions::suspect`](crate::Sessions::suspect), unless the session is already expiring.
    pub fn restore_session_ttl(&self, session: LeaseId) {
        if let Ok(sessions) = self.sessions() {
            sessions.lessor.restore_ttl(session);
        }
    }
}
