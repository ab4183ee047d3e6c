//! Asks the leader of a running cluster to admit this replica as a learner.

use std::sync::Arc;

use quorate_host::Network;
use quorate_types::{ClusterId, Member, MemberName, NodeId};

use super::survivors::QUORUM_LOSS_ADVICE;
use crate::consensus::transport::identify::{JoinOutcome, join};

/// Allows one redirect to the leader, and another in case the leader has just changed.
const ATTEMPTS_MAX: usize = 3;

pub(super) enum NotJoined {
    /// A later attempt may succeed.
    Waiting(String),
    /// The replica must be added first, and the leader has no record of that.
    NotAdded,
}

pub(super) struct JoinRequest<'a> {
    pub(super) cluster: ClusterId,
    pub(super) applicant: Member,
    pub(super) must_be_added: bool,
    pub(super) network: &'a Arc<dyn Network>,
}

impl JoinRequest<'_> {
    /// Tries each of `contacts`, the names and peer addresses of members. Returns the new node id.
    pub(super) async fn send(&self, contacts: &[(MemberName, String)]) -> Result<NodeId, NotJoined> {
        let mut last_reason = String::new();
        for (name, address) in contacts {
            match self.follow_redirects(address.clone()).await {
                Err(NotJoined::Waiting(why)) => {
                    last_reason = format!("waiting to join the cluster that {name} belongs to: {why}");
                }
                result => return result,
            }
        }
        Err(NotJoined::Waiting(last_reason))
    }

    async fn follow_redirects(&self, mut address: String) -> Result<NodeId, NotJoined> {
        for _ in 0..ATTEMPTS_MAX {
            match join(
                self.cluster,
                &self.applicant,
                self.must_be_added,
                &address,
                self.network,
            )
            .await
            {
                Ok(JoinOutcome::Joined(node)) => return Ok(node),
                Ok(JoinOutcome::NotAdded) => return Err(NotJoined::NotAdded),
                Ok(JoinOutcome::Refused(why)) => return Err(NotJoined::Waiting(why)),
                Ok(JoinOutcome::Redirect(leader)) if leader.is_empty() => break,
                Ok(JoinOutcome::Redirect(leader)) => address = leader,
                // A member without a quorum may redirect to a dead leader.
                Err(why) => return Err(NotJoined::Waiting(format!("{why}; {QUORUM_LOSS_ADVICE}"))),
            }
        }
        Err(NotJoined::Waiting(format!(
            "it has no leader, and needs a majority to elect one; {QUORUM_LOSS_ADVICE}"
        )))
    }
}
