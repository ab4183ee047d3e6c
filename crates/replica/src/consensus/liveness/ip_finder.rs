//! Collects possible IP addresses of unconnected peers whose DNS records may be stale.
//!
//! Two pods that were replaced one after the other cannot dial each other, so neither learns from a
//! connection where the other is. Each asks its connected peers for the other's address. A pod without a
//! connected peer tries all addresses of the headless Service.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_types::{Member, NodeId};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::peer_table::PeerTable;
use crate::consensus::transport::peer_ips::host_name;
use crate::consensus::transport::peers::Peers;
use crate::consensus::transport::wire;

/// The pause between two rounds, and the timeout of each request.
const INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct PeerIpFinder {
    pub(crate) me: NodeId,
    /// The domain of the StatefulSet's headless Service.
    pub(crate) peers_dns: Option<String>,
    pub(crate) peer_table: Arc<PeerTable>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) members: watch::Receiver<Vec<Member>>,
}

impl PeerIpFinder {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let rounds = async {
            loop {
                sleep(INTERVAL).await;
                self.collect_hints().await;
            }
        };
        tokio::select! {
            () = rounds => {}
            () = stop.cancelled() => {}
        }
    }

    async fn collect_hints(&self) {
        let members = self.members.borrow().clone();
        let (connected, mut disconnected): (Vec<_>, Vec<_>) = members
            .into_iter()
            .filter(|member| member.node != self.me)
            .partition(|member| self.peer_table.peer(member.node).connected_boot.is_some());
        disconnected.retain(|member| host_name(&member.liveness_address).is_some());
        if disconnected.is_empty() {
            return;
        }
        if connected.is_empty() {
            self.resolve_service(&disconnected).await;
        } else {
            join_all(connected.iter().map(|member| self.ask_for_ips(member))).await;
        }
    }

    /// Asks `member` at which addresses it reaches its peers, and records them as hints.
    async fn ask_for_ips(&self, member: &Member) {
        let Ok(peer) = self.peers.get(member) else {
            return;
        };
        let mut client = peer.priority_client();
        let request = peer.request(wire::IdentifyRequest {
            name: member.name.to_string(),
        });
        let Ok(Ok(response)) = timeout(INTERVAL, client.identify(request)).await else {
            return;
        };
        for location in response.into_inner().locations {
            if let Ok(ip) = location.ip.parse() {
                self.peer_table.peer_ips.add_hint(NodeId(location.node), ip);
            }
        }
    }

    async fn resolve_service(&self, disconnected: &[Member]) {
        let Some(domain) = &self.peers_dns else {
            return;
        };
        let (network, service) = (self.peers.network(), format!("{domain}:0"));
        let Ok(Ok(pods)) = timeout(INTERVAL, network.resolve(&service)).await else {
            return;
        };
        for pod in pods {
            for member in disconnected {
                self.peer_table.peer_ips.add_hint(member.node, pod.ip());
            }
        }
    }
}
