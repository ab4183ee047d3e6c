//! Changes the membership from any replica, by forwarding the change to the leader.
//!
//! A change is sent again after a leader change or a lost connection. That is safe because node ids are never
//! reused, so a change that has taken effect is recognised.

use std::time::Duration;

use quorate_types::{Member, NodeId};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::manager::MemberManager;
use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::consensus::Consensus;
use crate::consensus::membership::{MemberChange, MemberError, member_messages};
use crate::consensus::transport::peers::Peer;
use crate::requests::forward::Forwarder;
use crate::requests::routing::{connection_to, is_rejection, wait_until_deposed};

const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The members, and whether each is a voter.
type MemberList = Vec<(Member, bool)>;

#[derive(Clone)]
pub(crate) struct MemberChangeForwarder {
    pub(crate) forwarder: Forwarder,
    pub(crate) manager: MemberManager,
    pub(crate) consensus: Consensus,
    pub(crate) members: watch::Receiver<Vec<Member>>,
    pub(crate) leadership: watch::Receiver<Leadership>,
}

#[derive(Debug, Clone, PartialEq)]
enum Attempt {
    Response(Result<MemberList, MemberError>),
    /// The change may have been sent, but no response arrived.
    Lost,
}

impl MemberChangeForwarder {
    /// Sends the change to the current leader. See [`crate::Replica::change_members_anywhere`].
    pub(crate) async fn change(
        &self,
        change: &MemberChange,
        deadline: Instant,
    ) -> Result<MemberList, MemberError> {
        let mut maybe_executed = false;
        loop {
            let (leader, is_me) = self
                .forwarder
                .wait_for_leader(maybe_executed, deadline)
                .await
                .map_err(to_member_error)?;
            let attempt = match is_me {
                true => self.change_locally(change, deadline).await,
                false => self.forward_to(leader, change, deadline).await,
            };
            if let Some(result) = final_result(attempt, &mut maybe_executed) {
                return result;
            }
            let mut leadership = self.leadership.clone();
            let _ = timeout(RETRY_PAUSE, wait_until_deposed(&mut leadership, leader)).await;
        }
    }

    async fn change_locally(&self, change: &MemberChange, deadline: Instant) -> Attempt {
        let changing = change_on_leader(&self.manager, &self.consensus, change.clone());
        match timeout_at(deadline, changing).await {
            Ok(response) => Attempt::Response(response),
            Err(_) => Attempt::Lost,
        }
    }

    async fn forward_to(&self, leader: NodeId, change: &MemberChange, deadline: Instant) -> Attempt {
        let Some((_, peer)) = connection_to(leader, &self.members.borrow(), &self.consensus.peers) else {
            return Attempt::Response(Err(MemberError::NotLeader));
        };
        let mut leadership = self.leadership.clone();
        tokio::select! {
            biased;
            attempt = send(&peer, change) => attempt,
            () = wait_until_deposed(&mut leadership, leader) => Attempt::Lost,
            () = tokio::time::sleep_until(deadline) => Attempt::Lost,
        }
    }
}

/// Applies a change on the leader, and returns the members after it.
pub(crate) async fn change_on_leader(
    manager: &MemberManager,
    consensus: &Consensus,
    change: MemberChange,
) -> Result<MemberList, MemberError> {
    manager.change(change).await?;
    consensus.committed_members().await.ok_or(MemberError::Stopped)
}

async fn send(peer: &Peer, change: &MemberChange) -> Attempt {
    let request = peer.request(member_messages::to_request(change));
    let result = match peer.forwarding_client().change_members(request).await {
        Ok(result) => member_messages::from_response(result.into_inner()),
        Err(status) if is_rejection(&status) => {
            tracing::debug!(%status, "a forwarded membership change was rejected");
            return Attempt::Response(Err(MemberError::NotLeader));
        }
        Err(status) => Err(status),
    };
    result.map_or_else(
        |status| {
            tracing::debug!(%status, "a forwarded membership change got no response");
            Attempt::Lost
        },
        Attempt::Response,
    )
}

/// Returns the result for the caller, or `None` to retry. `maybe_executed` is read and updated: it is true
/// once any attempt may have been executed without a response.
fn final_result(attempt: Attempt, maybe_executed: &mut bool) -> Option<Result<MemberList, MemberError>> {
    match attempt {
        Attempt::Response(Err(MemberError::NotLeader)) => None,
        // The next attempt finds out whether the change took effect.
        Attempt::Lost | Attempt::Response(Err(MemberError::OutcomeUnknown)) => {
            *maybe_executed = true;
            None
        }
        // The leader may be busy with the earlier attempt of this same change.
        Attempt::Response(Err(MemberError::Busy)) if *maybe_executed => None,
        Attempt::Response(Err(MemberError::Stopped)) if *maybe_executed => {
            Some(Err(MemberError::OutcomeUnknown))
        }
        Attempt::Response(result) => Some(result),
    }
}

/// The error for a change that found no leader before its deadline.
pub(crate) fn to_member_error(unavailable: Unavailable) -> MemberError {
    match unavailable {
        Unavailable::OutcomeUnknown => MemberError::OutcomeUnknown,
        Unavailable::Stopped => MemberError::Stopped,
        _ => MemberError::NotLeader,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_response_is_returned_or_retried() {
        let response = Attempt::Response;
        let result = |error: MemberError| Some(Err(error));
        let behind = || MemberError::Behind {
            node: NodeId(4),
            why: "it is not connected".to_owned(),
        };
        // Columns: the name; the attempt; the result and the new `maybe_executed` after a first attempt; the
        // result if an earlier attempt was lost.
        let cases = [
            (
                "success",
                response(Ok(Vec::new())),
                (Some(Ok(Vec::new())), false),
                Some(Ok(Vec::new())),
            ),
            (
                "another replica leads",
                response(Err(MemberError::NotLeader)),
                (None, false),
                None,
            ),
            ("lost", Attempt::Lost, (None, true), None),
            (
                "the outcome is unknown",
                response(Err(MemberError::OutcomeUnknown)),
                (None, true),
                None,
            ),
            (
                "busy",
                response(Err(MemberError::Busy)),
                (result(MemberError::Busy), false),
                None,
            ),
            (
                "stopped",
                response(Err(MemberError::Stopped)),
                (result(MemberError::Stopped), false),
                result(MemberError::OutcomeUnknown),
            ),
            (
                "rejected",
                response(Err(behind())),
                (result(behind()), false),
                result(behind()),
            ),
        ];
        for (name, attempt, (first, maybe_executed_after), later) in cases {
            let mut maybe_executed = false;
            assert_eq!(
                final_result(attempt.clone(), &mut maybe_executed),
                first,
                "{name}"
            );
            assert_eq!(maybe_executed, maybe_executed_after, "{name}");
            let mut maybe_executed = true;
            assert_eq!(final_result(attempt, &mut maybe_executed), later, "{name}, retry");
            assert!(maybe_executed, "{name}: the flag is never cleared");
        }
    }
}
