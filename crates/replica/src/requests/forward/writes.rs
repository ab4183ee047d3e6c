//! Sends batches of writes to the leader, without retries.
//!
//! When the leader changes or the connection breaks, all writes in flight fail at once. [`super::retry`]
//! decides whether they are sent again.

use std::sync::Arc;

use bytes::Bytes;
use quorate_types::limits::PROPOSALS_IN_FLIGHT_MAX;
use quorate_types::{Member, NodeId};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::retry::Attempt;
use super::write_stream::{QueuedWrite, StreamEnd, WriteStream};
use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::consensus::transport::peers::{Peer, Peers};
use crate::requests::batcher::{BatchQueue, BatchReceiver, WRITE_BATCHES_IN_FLIGHT_MAX, batch_queue};
use crate::requests::messages::PROPOSALS_PER_MESSAGE_MAX;
use crate::requests::routing::connection_to;

#[derive(Clone)]
pub(super) struct WriteForwarder {
    queue: BatchQueue<QueuedWrite>,
}

pub(super) struct WriteForwarderTask {
    me: NodeId,
    peers: Arc<Peers>,
    members: watch::Receiver<Vec<Member>>,
    leadership: watch::Receiver<Leadership>,
    queue: BatchReceiver<QueuedWrite>,
    stream: Option<WriteStream>,
}

impl WriteForwarder {
    pub(super) fn new(
        me: NodeId,
        peers: Arc<Peers>,
        members: watch::Receiver<Vec<Member>>,
        leadership: watch::Receiver<Leadership>,
    ) -> (Self, WriteForwarderTask) {
        let (queue, receiver) =
            batch_queue(PROPOSALS_IN_FLIGHT_MAX, "too many writes waiting to be forwarded");
        let task = WriteForwarderTask {
            me,
            peers,
            members,
            leadership,
            queue: receiver,
            stream: None,
        };
        (Self { queue }, task)
    }

    /// Asks the leader, once, to propose `entry`.
    pub(super) async fn propose(&self, entry: Bytes, deadline: Instant) -> Attempt {
        let (sender, receiver) = oneshot::channel();
        let queued = QueuedWrite {
            entry,
            deadline,
            sender,
        };
        if let Err(why) = self.queue.push(queued) {
            return Attempt::Failed(why);
        }
        match timeout_at(deadline, receiver).await {
            Ok(Ok(attempt)) => attempt,
            // The deadline passed or the replica stopped, possibly after the write was sent.
            Ok(Err(_)) | Err(_) => Attempt::Lost,
        }
    }
}

impl WriteForwarderTask {
    /// Sends writes until `stop`. Writes that are still waiting then get no response.
    pub(super) async fn run(mut self, stop: CancellationToken) {
        loop {
            let has_capacity = self.in_flight() < WRITE_BATCHES_IN_FLIGHT_MAX;
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                received = receive(&mut self.stream) => if let Err(reason) = received {
                    self.close_stream(reason);
                },
                queued = self.queue.next_up_to(PROPOSALS_PER_MESSAGE_MAX), if has_capacity => self.send(queued),
            }
        }
    }

    fn in_flight(&self) -> usize {
        self.stream.as_ref().map_or(0, WriteStream::in_flight)
    }

    fn send(&mut self, mut queued: Vec<QueuedWrite>) {
        queued.retain(|queued| !queued.sender.is_closed());
        match self.leader() {
            Ok((leader, peer)) => {
                if self.stream.as_ref().is_some_and(|stream| !stream.is_to(&peer)) {
                    self.close_stream(StreamEnd::OutcomeUnknown);
                }
                self.stream
                    .get_or_insert_with(|| WriteStream::open(leader, peer, self.leadership.clone()))
                    .send(queued);
            }
            Err(not_leader) => {
                for queued in queued {
                    queued.respond(Attempt::Failed(not_leader.clone()));
                }
            }
        }
    }

    fn close_stream(&mut self, reason: StreamEnd) {
        if let Some(stream) = self.stream.take() {
            stream.end(reason);
        }
    }

    /// The leader's id and the connection to it. Fails unless another replica leads.
    fn leader(&self) -> Result<(NodeId, Arc<Peer>), Unavailable> {
        let leadership = self.leadership.borrow();
        let found = leadership.leader.as_ref().filter(|leader| leader.node != self.me);
        found
            .and_then(|leader| connection_to(leader.node, &self.members.borrow(), &self.peers))
            .ok_or_else(|| Unavailable::not_leader(&leadership))
    }
}

/// Delivers the leader's next responses. Waits forever if no stream is open.
async fn receive(stream: &mut Option<WriteStream>) -> Result<(), StreamEnd> {
    match stream {
        Some(stream) => stream.receive().await,
        None => std::future::pending().await,
    }
}
