//! Keeps one liveness link (a TCP connection that detects crashes) to each other member.
//!
//! When a link comes up, openraft's back-off for that peer is reset, and the gRPC connections to it are
//! opened. Two followers otherwise first connect when their leader dies, and the handshake would delay the
//! election.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_host::Network;
use quorate_types::{BootId, Member, NodeId};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::ProcessIdentity;
use super::link::maintain_link;
use super::peer_table::PeerTable;
use crate::consensus::raft::instance::Raft;
use crate::consensus::transport::peers::Peers;

pub(crate) struct LivenessLinks {
    pub(crate) me: ProcessIdentity,
    pub(crate) raft: Raft,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) peer_table: Arc<PeerTable>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) members: watch::Receiver<Vec<Member>>,
}

impl LivenessLinks {
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut tasks = JoinSet::new();
        let mut links: BTreeMap<NodeId, CancellationToken> = BTreeMap::new();
        let mut connected: BTreeSet<BootId> = BTreeSet::new();
        let mut changes = self.peer_table.subscribe();
        loop {
            let members = self.members.borrow_and_update().clone();
            self.reconcile(&members, &mut links, &mut tasks, &stop);
            self.connect_new_peers(&members, &mut connected, &mut tasks).await;
            tokio::select! {
                changed = self.members.changed() => if changed.is_err() { break },
                changed = changes.changed() => if changed.is_err() { break },
                Some(_) = tasks.join_next() => {}
                () = stop.cancelled() => break,
            }
        }
        tasks.shutdown().await;
    }

    fn reconcile(
        &self,
        members: &[Member],
        links: &mut BTreeMap<NodeId, CancellationToken>,
        tasks: &mut JoinSet<()>,
        stop: &CancellationToken,
    ) {
        links.retain(|node, stop_link| {
            let stays = members.iter().any(|member| member.node == *node);
            if !stays {
                stop_link.cancel();
                self.peers.remove(*node);
            }
            stays
        });
        for member in members.iter().filter(|member| member.node != self.me.node) {
            links.entry(member.node).or_insert_with(|| {
                let stop_link = stop.child_token();
                let (network, peer_table) = (Arc::clone(&self.network), Arc::clone(&self.peer_table));
                let (peer, members) = (member.clone(), self.members.clone());
                tasks.spawn(maintain_link(
                    peer,
                    members,
                    self.me,
                    network,
                    peer_table,
                    stop_link.clone(),
                ));
                stop_link
            });
        }
    }

    async fn connect_new_peers(
        &self,
        members: &[Member],
        connected: &mut BTreeSet<BootId>,
        tasks: &mut JoinSet<()>,
    ) {
        let mut connected_now = BTreeSet::new();
        for member in members {
            let Some(boot) = self.peer_table.peer(member.node).connected_boot else {
                continue;
            };
            connected_now.insert(boot);
            if connected.contains(&boot) {
                continue;
            }
            if self.raft.trigger().reset_backoff([member.node]).await.is_err() {
                // Raft has stopped, so this task is about to be stopped too.
                return;
            }
            tasks.spawn(Arc::clone(&self.peers).connect(member.clone()));
        }
        *connected = connected_now;
    }
}
