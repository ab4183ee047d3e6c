//! Changes of members at any replica: made here when this replica leads, and by the leader otherwise.
//!
//! Promises: a change that is answered with members is committed, and these are the members after it. While nobody leads it
//! waits, until its deadline; so it does when the leader first has to hand over, because it is itself to leave. A change is
//! asked for again after a change of leader or a lost connection, which harms nothing: no node id is given twice, so what
//! has come about already is there and is not done again. What may come about without an answer is told as that.
//!
//! Left out on purpose: what may be done to the members ([`crate::membership`]), and a queue. At most as many wait as the
//! leader lets wait; more are told that it is busy.

use std::sync::Arc;
use std::time::Duration;

use quorate_types::{Member, NodeId};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::Forwarder;
use super::writes::{deposed, is_refusal, other};
use crate::leadership::Leadership;
use crate::membership::task::Members;
use crate::membership::{MemberChange, MemberError};
use crate::peer::client::{Peer, Peers};
use crate::peer::members;
use crate::raft;
use crate::raft::types::Raft;
use crate::replica::Replica;
use crate::unavailable::Unavailable;

/// Before a change is asked for again at the same leader.
const AGAIN_AFTER: Duration = Duration::from_millis(20);

/// The members, and whether each votes.
type Roster = Vec<(Member, bool)>;

/// See the module; cheap to clone.
#[derive(Clone)]
pub(crate) struct MemberChanges {
    pub(crate) forwarder: Forwarder,
    pub(crate) local: Members,
    pub(crate) raft: Raft,
    pub(crate) peers: Arc<Peers>,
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

impl Replica {
    /// Changes the membership from any replica, in one joint-consensus change, and waits until it is
    /// committed. Returns the resulting members, each with whether it is a voter. If there is no leader,
    /// waits for one until `deadline`.
    ///
    /// # Errors
    /// [`MemberError`]. The change is idempotent, so it is safe to retry.
    pub async fn change_members_anywhere(
        &self,
        change: &MemberChange,
        deadline: Instant,
    ) -> Result<Vec<(Member, bool)>, MemberError> {
        let group = self.group().map_err(no_leader)?;
        group.member_changes.change(change, deadline).await
    }

    /// Returns the committed members as this replica knows them, each with whether it is a voter. After
    /// [`Self::read_anywhere`], the list is at least as recent as that read.
    ///
    /// # Errors
    /// [`Unavailable`] if the replica is not part of a cluster yet, or has stopped.
    pub async fn decided_members(&self) -> Result<Vec<(Member, bool)>, Unavailable> {
        raft::membership::decided(&self.group()?.raft)
            .await
            .map_err(|_| Unavailable::Stopped)
    }
}

impl MemberChanges {
    /// Changes, wherever the leader is; see [`Replica::change_members_anywhere`].
    async fn change(&self, change: &MemberChange, deadline: Instant) -> Result<Roster, MemberError> {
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
        let changing = lead_change(&self.local, &self.raft, change.clone());
        match timeout_at(deadline, changing).await {
            Ok(said) => Attempt::Said(said),
            Err(_) => Attempt::Lost,
        }
    }

    async fn there(&self, leader: NodeId, change: &MemberChange, deadline: Instant) -> Attempt {
        let Some((_, peer)) = other(leader, &self.members.borrow(), &self.peers) else {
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
    local: &Members,
    raft: &Raft,
    change: MemberChange,
) -> Result<Roster, MemberError> {
    local.change(change).await?;
    raft::membership::decided(raft)
        .await
        .map_err(|_| MemberError::Stopped)
}

async fn ask(peer: &Peer, change: &MemberChange) -> Attempt {
    let request = peer.request(members::to_change(change));
    let answer = match peer.forwarding().change_members(request).await {
        Ok(answer) => members::from_changed(answer.into_inner()),
        Err(status) if is_refusal(&status) => {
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
fn no_leader(unavailable: Unavailable) -> MemberError {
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
