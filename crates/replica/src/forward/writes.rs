//! The writes that travel to the leader.
//!
//! Promises: a write that is alone leaves at once, and others together ([`crate::rounds`]).
//! When another replica leads, or the connection breaks, every write without an answer is told so at once. Left out on
//! purpose: sending again; whoever waits for the answer decides that ([`super::verdict`]).

use std::sync::Arc;

use bytes::Bytes;
use quorate_types::limits::PROPOSALS_IN_FLIGHT_MAX;
use quorate_types::{Member, NodeId};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::line::{Line, Over};
use super::verdict::Attempt;
use crate::leadership::Leadership;
use crate::peer::client::{Peer, Peers};
use crate::peer::forwarded::PROPOSALS_PER_MESSAGE_MAX;
use crate::rounds::{Rounds, WRITE_BATCHES_IN_FLIGHT_MAX, Waiting, rounds};
use crate::unavailable::Unavailable;

/// Sends writes to the leader; cheap to clone.
#[derive(Clone)]
pub(super) struct Writes {
    queue: Waiting<Queued>,
}

/// A write, and who waits for its answer.
pub(super) struct Queued {
    pub(super) entry: Bytes,
    pub(super) deadline: Instant,
    pub(super) said: oneshot::Sender<Attempt>,
}

impl Queued {
    pub(super) fn tell(self, attempt: Attempt) {
        // Whoever gave up does not listen.
        let _ = self.said.send(attempt);
    }
}

/// The task behind it.
pub(super) struct WritesTask {
    me: NodeId,
    peers: Arc<Peers>,
    members: watch::Receiver<Vec<Member>>,
    leadership: watch::Receiver<Leadership>,
    queue: Rounds<Queued>,
    /// To whom writes went last, until that is over.
    line: Option<Line>,
}

impl Writes {
    /// The handle and the task behind it.
    pub(super) fn new(
        me: NodeId,
        peers: Arc<Peers>,
        members: watch::Receiver<Vec<Member>>,
        leadership: watch::Receiver<Leadership>,
    ) -> (Self, WritesTask) {
        let (queue, receiver) = rounds(PROPOSALS_IN_FLIGHT_MAX, "too many writes waiting to be forwarded");
        let task = WritesTask {
            me,
            peers,
            members,
            leadership,
            queue: receiver,
            line: None,
        };
        (Self { queue }, task)
    }

    /// Asks the leader, once, to propose `entry`.
    pub(super) async fn propose(&self, entry: Bytes, deadline: Instant) -> Attempt {
        let (said, hears) = oneshot::channel();
        let queued = Queued {
            entry,
            deadline,
            said,
        };
        if let Err(why) = self.queue.join(queued) {
            return Attempt::Failed(why);
        }
        match timeout_at(deadline, hears).await {
            Ok(Ok(attempt)) => attempt,
            // It may have left before the deadline, or before the replica stopped.
            Ok(Err(_)) | Err(_) => Attempt::Lost,
        }
    }
}

impl WritesTask {
    /// Sends until `stop`; whoever waits for an answer then has none.
    pub(super) async fn run(mut self, stop: CancellationToken) {
        loop {
            let takes = self.under_way() < WRITE_BATCHES_IN_FLIGHT_MAX;
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                heard = hear(&mut self.line) => if let Err(over) = heard {
                    self.hang_up(over);
                },
                queued = self.queue.next_up_to(PROPOSALS_PER_MESSAGE_MAX), if takes => self.send(queued),
            }
        }
    }

    fn under_way(&self) -> usize {
        self.line.as_ref().map_or(0, Line::under_way)
    }

    fn send(&mut self, mut queued: Vec<Queued>) {
        queued.retain(|queued| !queued.said.is_closed());
        match self.leader() {
            Ok((leader, peer)) => {
                if self.line.as_ref().is_some_and(|line| !line.leads_to(&peer)) {
                    self.hang_up(Over::Broken);
                }
                self.line
                    .get_or_insert_with(|| Line::open(leader, peer, self.leadership.clone()))
                    .send(queued);
            }
            Err(not_leader) => {
                for queued in queued {
                    queued.tell(Attempt::Failed(not_leader.clone()));
                }
            }
        }
    }

    fn hang_up(&mut self, over: Over) {
        if let Some(line) = self.line.take() {
            line.end(over);
        }
    }

    /// The connections to whoever else leads now.
    fn leader(&self) -> Result<(NodeId, Arc<Peer>), Unavailable> {
        let leadership = self.leadership.borrow();
        let found = leadership.leader.as_ref().filter(|leader| leader.node != self.me);
        found
            .and_then(|leader| other(leader.node, &self.members.borrow(), &self.peers))
            .ok_or_else(|| Unavailable::not_leader(&leadership))
    }
}

/// Passes on what the leader says next. Without a line nobody says anything.
async fn hear(line: &mut Option<Line>) -> Result<(), Over> {
    match line {
        Some(line) => line.hear().await,
        None => std::future::pending().await,
    }
}

/// The connections to another member.
pub(super) fn other(node: NodeId, members: &[Member], peers: &Peers) -> Option<(NodeId, Arc<Peer>)> {
    let member = members.iter().find(|member| member.node == node)?;
    Some((node, peers.get(member).ok()?))
}

/// Resolves when `leader` is no longer known to lead.
pub(super) async fn deposed(leadership: &mut watch::Receiver<Leadership>, leader: NodeId) {
    let leads = |leadership: &Leadership| leadership.leader.as_ref().map(|leader| leader.node);
    // A replica that has stopped knows of no leader.
    let _ = leadership.wait_for(|now| leads(now) != Some(leader)).await;
}

/// What the peer's own checks say, and no broken connection does.
pub(super) fn is_refusal(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::FailedPrecondition | Code::PermissionDenied | Code::InvalidArgument | Code::Unimplemented
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_peers_own_checks_prove_that_nothing_was_executed() {
        for code in (0..17).map(Code::from_i32) {
            let want = matches!(
                code,
                Code::InvalidArgument
                    | Code::FailedPrecondition
                    | Code::PermissionDenied
                    | Code::Unimplemented
            );
            assert_eq!(is_refusal(&Status::new(code, "")), want, "{code:?}");
        }
    }
}
