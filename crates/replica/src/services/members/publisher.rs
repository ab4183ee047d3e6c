//! Publishes this replica's configured name and addresses to the cluster's membership, and after a restore its
//! incarnation. See [`attributes`].

use std::time::Duration;

use quorate_types::{BootId, Member};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::manager::MemberManager;
use crate::base::config::MemberConfig;
use crate::base::leadership::Leadership;
use crate::consensus::Consensus;
use crate::consensus::membership::{MemberError, attributes, member_messages};
use crate::consensus::transport::convert::to_member;
use crate::requests::routing::connection_to;

/// The pause between two attempts, unless the leader or the membership changes.
const RETRY_AFTER: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) struct MemberPublisher {
    pub(crate) configured: MemberConfig,
    pub(crate) etcd_membership: bool,
    pub(crate) boot: BootId,
    pub(crate) manager: MemberManager,
    pub(crate) consensus: Consensus,
    pub(crate) members: watch::Receiver<Vec<Member>>,
    pub(crate) leadership: watch::Receiver<Leadership>,
}

impl MemberPublisher {
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        stop.run_until_cancelled(self.publish_changes()).await;
    }

    /// Returns only when the replica is gone.
    async fn publish_changes(&mut self) -> Option<()> {
        let mut logged = None;
        loop {
            let Some(desired) = self.pending_update() else {
                self.members.changed().await.ok()?;
                continue;
            };
            self.leadership.mark_unchanged();
            match self.publish(desired).await {
                Err(error @ MemberError::Address(_)) if logged.as_ref() != Some(&error) => {
                    tracing::warn!(%error, "cannot publish this replica's configured name and addresses; retrying");
                    logged = Some(error);
                }
                result => tracing::debug!(?result, "sent this replica's name and addresses to the leader"),
            }
            tokio::select! {
                biased;
                changed = self.members.changed() => changed.ok()?,
                changed = self.leadership.changed() => changed.ok()?,
                () = sleep(RETRY_AFTER) => {}
            }
        }
    }

    /// The member record that this replica should have, if the stored record differs.
    fn pending_update(&mut self) -> Option<Member> {
        let members = self.members.borrow_and_update();
        let stored = members.iter().find(|member| member.node == self.consensus.me)?;
        let incarnation = self.consensus.peers.me.incarnation;
        let desired = attributes::desired(stored, &self.configured, incarnation, self.etcd_membership);
        (desired != *stored).then_some(desired)
    }

    async fn publish(&self, desired: Member) -> Result<(), MemberError> {
        let leader = self.leadership.borrow().leader.as_ref().map(|leader| leader.node);
        let leader = leader.ok_or(MemberError::NotLeader)?;
        if leader == self.consensus.me {
            return self.manager.publish(desired, self.boot).await;
        }
        let connection = connection_to(leader, &self.members.borrow(), &self.consensus.peers);
        let (_, peer) = connection.ok_or(MemberError::NotLeader)?;
        let (mut client, request) = (peer.forwarding_client(), peer.request(to_member(&desired, false)));
        match timeout(REQUEST_TIMEOUT, client.publish_member(request)).await {
            Ok(Ok(response)) => member_messages::from_response(response.into_inner())
                .unwrap_or(Err(MemberError::OutcomeUnknown))
                .map(drop),
            _ => Err(MemberError::OutcomeUnknown),
        }
    }
}
