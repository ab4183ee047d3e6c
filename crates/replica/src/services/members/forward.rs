//! Changes the membership from any replica, by forwarding the change to the leader.
//!
//! A change is sent again after a leader change or a lost connection. That is safe because node ids are never reused, so
//! a change that has taken effect is recognised.

use std::time::Duration;

use quorate_types::{Member, NodeId};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::manager::MemberManager;
use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::consensus::Consensus;
use crate::consensus::membership::{MemberChange, MemberError, member_messages};
use crate::consensus::transport::client::Peer;
use crate::requests::forward::Forwarder;
use crate::requests::routing::{connection_to, deposed, is_rejection};

/// Before a change is asked for again at the same leader.
const AGAIN_AFTER: Duration = Duration::from_millis(20);

/// The members, and whether each votes.
type Roster = Vec<(Member, bool)>;

/// Sends membership changes to the leader; cheap to clone.
#[derive(Clone)]
pub(crate) struct MemberChanges {
    pub(crate) forwarder: Forwarder,
    pub(crate) local: MemberManager,
    pub(crate) consensus: Consensus,
    pub(crate) members: watch::Receiver<Vec<Member>>,
    pub(crate) leadership: watch::Receiver<Leadership>,
}

/// What came of one attempt.
#[derive(Debug, Clone, PartialEq)]
enum Attempt {
    /// Whoever was asked has answered.
    Said(Result<Roster, MemberError>),
    /// It left, and nobody said what became of it.
    Lost,
}

impl MemberChanges {
    /// Changes, wherever the leader is; see [`crate::Replica::change_members_anywhere`].
    pub(crate) async fn change(
        &self,
        change: &MemberChange,
        deadline: Instant,
    ) -> Result<Roster, MemberError> {
        let mut open = false;
        loop {
            let (leader, is_me) = self.forwarder.leader(open, deadline).await.map_err(no_leader)?;
            let attempt = match is_me {
                true => self.here(change, deadline).await,
                false => self.there(leader, change, deadline).await,
            };
            if let Some(answer) = judge(attempt, &mut open) {
                return answer;
            }
            let mut leadership = self.leadership.clone();
            let _ = timeout(AGAIN_AFTER, deposed(&mut leadership, leader)).await;
        }
    }

    async fn here(&self, change: &MemberChange, deadline: Instant) -> Attempt {
        let changing = lead_change(&self.local, &self.consensus, change.clone());
        match timeout_at(deadline, changing).await {
            Ok(said) => Attempt::Said(said),
            Err(_) => Attempt::Lost,
        }
    }

    async fn there(&self, leader: NodeId, change: &MemberChange, deadline: Instant) -> Attempt {
        let Some((_, peer)) = connection_to(leader, &self.members.borrow(), &self.consensus.peers) else {
            return Attempt::Said(Err(MemberError::NotLeader));
        };
        let mut leadership = self.leadership.clone();
        tokio::select! {
            biased;
            attempt = ask(&peer, change) => attempt,
            () = deposed(&mut leadership, leader) => Attempt::Lost,
            () = tokio::time::sleep_until(deadline) => Attempt::Lost,
        }
    }
}

/// At the leader: changes, and gives the members after it.
pub(crate) async fn lead_change(
    local: &MemberManager,
    consensus: &Consensus,
    change: MemberChange,
) -> Result<Roster, MemberError> {
    local.change(change).await?;
    consensus.committed_members().await.ok_or(MemberError::Stopped)
}

async fn ask(peer: &Peer, change: &MemberChange) -> Attempt {
    let request = peer.request(member_messages::to_change(change));
    let answer = match peer.forwarding().change_members(request).await {
        Ok(answer) => member_messages::from_changed(answer.into_inner()),
        Err(status) if is_rejection(&status) => {
            tracing::debug!(%status, "a forwarded membership change was rejected");
            return Attempt::Said(Err(MemberError::NotLeader));
        }
        Err(status) => Err(status),
    };
    answer.map_or_else(
        |status| {
            tracing::debug!(%status, "a forwarded membership change got no response");
            Attempt::Lost
        },
        |said| Attempt::Said(said.and_then(|roster| understood(change, roster))),
    )
}

/// A leader of a version without moves passes over that part of a change, and says that all went well.
fn understood(change: &MemberChange, roster: Roster) -> Result<Roster, MemberError> {
    let is_elsewhere = |(member, _): &(Member, bool)| {
        let wish = change.relocate.as_ref();
        wish.is_some_and(|wish| wish.node == member.node && wish.peer_address != member.peer_address)
    };
    match roster.iter().any(is_elsewhere) {
        true => Err(MemberError::Address(
            "the leader's version cannot change a member's address; upgrade it first".to_owned(),
        )),
        false => Ok(roster),
    }
}

/// What follows: an answer, or another attempt. `open` says, and is told, whether one of the attempts may have been carried
/// out without an answer.
fn judge(attempt: Attempt, open: &mut bool) -> Option<Result<Roster, MemberError>> {
    match attempt {
        Attempt::Said(Err(MemberError::NotLeader)) => None,
        // The leader gave up waiting; the next attempt finds what became of it.
        Attempt::Lost | Attempt::Said(Err(MemberError::OutcomeUnknown)) => {
            *open = true;
            None
        }
        Attempt::Said(Err(MemberError::Busy)) if *open => None,
        Attempt::Said(Err(MemberError::Stopped)) if *open => Some(Err(MemberError::OutcomeUnknown)),
        Attempt::Said(answer) => Some(answer),
    }
}

/// Nobody was found to ask in time.
pub(crate) fn no_leader(unavailable: Unavailable) -> MemberError {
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
    fn a_move_that_the_leader_passed_over_is_no_success() {
        let at = |address: &str| {
            let member = Member {
                node: NodeId(2),
                peer_address: address.to_owned(),
                ..Member::default()
            };
            vec![(Member::default(), true), (member, true)]
        };
        let moves = MemberChange {
            relocate: Some(crate::Relocation {
                node: NodeId(2),
                peer_address: "new:1".to_owned(),
            }),
            ..MemberChange::default()
        };
        assert!(understood(&moves, at("new:1")).is_ok());
        assert!(understood(&moves, at("old:1")).is_err());
        assert!(understood(&MemberChange::default(), at("old:1")).is_ok());
    }

    #[test]
    fn each_answer_has_its_consequence() {
        let said = Attempt::Said;
        let answer = |error: MemberError| Some(Err(error));
        let behind = || MemberError::Behind {
            node: NodeId(4),
            why: "it is not connected".to_owned(),
        };
        // What was said; then what follows and whether it may have been done: at first, and after an attempt was lost.
        let cases = [
            (
                "done",
                said(Ok(Vec::new())),
                (Some(Ok(Vec::new())), false),
                Some(Ok(Vec::new())),
            ),
            (
                "another leads",
                said(Err(MemberError::NotLeader)),
                (None, false),
                None,
            ),
            ("lost", Attempt::Lost, (None, true), None),
            (
                "unknown",
                said(Err(MemberError::OutcomeUnknown)),
                (None, true),
                None,
            ),
            (
                "busy",
                said(Err(MemberError::Busy)),
                (answer(MemberError::Busy), false),
                None,
            ),
            (
                "stopped",
                said(Err(MemberError::Stopped)),
                (answer(MemberError::Stopped), false),
                answer(MemberError::OutcomeUnknown),
            ),
            (
                "refused",
                said(Err(behind())),
                (answer(behind()), false),
                answer(behind()),
            ),
        ];
        for (name, attempt, (first, open_after), later) in cases {
            let mut open = false;
            assert_eq!(judge(attempt.clone(), &mut open), first, "{name}");
            assert_eq!(open, open_after, "{name}");
            let mut open = true;
            assert_eq!(judge(attempt, &mut open), later, "{name}, later");
            assert!(open, "{name}: what was lost stays lost");
        }
    }
}
