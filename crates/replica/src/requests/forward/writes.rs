//! Sends batches of writes to the leader, once each.
//!
//! When the leader changes or the connection breaks, all writes in flight fail at once. [`super::retry`] decides whether
//! they are sent again.

use std::sync::Arc;

use bytes::Bytes;
use quorate_types::limits::PROPOSALS_IN_FLIGHT_MAX;
use quorate_types::{Member, NodeId};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::retry::Attempt;
use super::write_stream::{Over, WriteStream};
use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::consensus::transport::client::{Peer, Peers};
use crate::requests::batcher::{BatchQueue, Batches, WRITE_BATCHES_IN_FLIGHT_MAX, batch_queue};
use crate::requests::messages::PROPOSALS_PER_MESSAGE_MAX;
use crate::requests::routing::connection_to;

/// Sends writes to the leader; cheap to clone.
#[derive(Clone)]
pub(super) struct ForwardedWrites {
    queue: BatchQueue<Queued>,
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
pub(super) struct ForwardedWritesTask {
    me: NodeId,
    peers: Arc<Peers>,
    members: watch::Receiver<Vec<Member>>,
    leadership: watch::Receiver<Leadership>,
    queue: Batches<Queued>,
    /// To whom writes went last, until that is over.
    line: Option<WriteStream>,
}

impl ForwardedWrites {
    /// The handle and the task behind it.
    pub(super) fn new(
        me: NodeId,
        peers: Arc<Peers>,
        members: watch::Receiver<Vec<Member>>,
        leadership: watch::Receiver<Leadership>,
    ) -> (Self, ForwardedWritesTask) {
        let (queue, receiver) =
            batch_queue(PROPOSALS_IN_FLIGHT_MAX, "too many writes waiting to be forwarded");
        let task = ForwardedWritesTask {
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

impl ForwardedWritesTask {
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
        self.line.as_ref().map_or(0, WriteStream::under_way)
    }

    fn send(&mut self, mut queued: Vec<Queued>) {
        queued.retain(|queued| !queued.said.is_closed());
        match self.leader() {
            Ok((leader, peer)) => {
                if self.line.as_ref().is_some_and(|line| !line.leads_to(&peer)) {
                    self.hang_up(Over::Broken);
                }
                self.line
                    .get_or_insert_with(|| WriteStream::open(leader, peer, self.leadership.clone()))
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
            .and_then(|leader| connection_to(leader.node, &self.members.borrow(), &self.peers))
            .ok_or_else(|| Unavailable::not_leader(&leadership))
    }
}

/// Passes on what the leader says next. Without a line nobody says anything.
async fn hear(line: &mut Option<WriteStream>) -> Result<(), Over> {
    match line {
        Some(line) => line.hear().await,
        None => std::future::pending().await,
    }
}
