//! The stream on which writes travel to one leader, and the writes that wait for its responses.
//!
//! The stream stays open until the leader changes or the connection breaks. Each write then gets the leader's
//! response, or learns how the stream ended.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryFutureExt, TryStreamExt};
use quorate_types::NodeId;
use quorate_types::limits::APPEND_BYTES_MAX;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

use super::retry::Attempt;
use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::consensus::transport::peers::Peer;
use crate::consensus::transport::wire;
use crate::requests::messages::{
    self, AppliedProposal, IndexedResult, PROPOSALS_PER_MESSAGE_MAX, Proposal, split_by_bytes,
};
use crate::requests::routing::{is_rejection, wait_until_deposed};

/// The limit on command bytes in one message. A single larger command is sent alone.
const MESSAGE_BYTES_MAX: usize = APPEND_BYTES_MAX;
/// The capacity of the queue of unsent messages. It should never fill: each message has at least one write,
/// at most [`PROPOSALS_PER_MESSAGE_MAX`] writes are sent together, and only a few messages are in flight. If
/// the queue does fill, the writes are reported as lost.
const UNSENT_MAX: usize = 2 * PROPOSALS_PER_MESSAGE_MAX;

pub(super) struct QueuedWrite {
    pub(super) entry: Bytes,
    pub(super) deadline: Instant,
    pub(super) sender: oneshot::Sender<Attempt>,
}

impl QueuedWrite {
    pub(super) fn respond(self, attempt: Attempt) {
        let _ = self.sender.send(attempt);
    }
}

pub(super) struct WriteStream {
    leader: NodeId,
    peer: Arc<Peer>,
    leadership: watch::Receiver<Leadership>,
    messages: mpsc::Sender<wire::ProposeRequest>,
    responses: BoxStream<'static, Result<Vec<IndexedResult>, StreamEnd>>,
    sent: InFlight<QueuedWrite>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamEnd {
    /// The peer rejected the stream before reading any write.
    Rejected,
    /// The connection broke, or the leader changed.
    OutcomeUnknown,
}

impl WriteStream {
    /// Creates a stream to `leader`. The call starts when the stream is first polled for responses.
    pub(super) fn open(leader: NodeId, peer: Arc<Peer>, leadership: watch::Receiver<Leadership>) -> Self {
        let (messages, unsent) = mpsc::channel(UNSENT_MAX);
        let request = peer.request(ReceiverStream::new(unsent));
        let mut client = peer.forwarding_client();
        let responses = async move {
            let responses = client.propose(request).await.map_err(|status| {
                tracing::debug!(%status, "could not forward writes to the leader");
                match is_rejection(&status) {
                    true => StreamEnd::Rejected,
                    false => StreamEnd::OutcomeUnknown,
                }
            })?;
            let responses = responses
                .into_inner()
                .and_then(async |response| messages::decode_results(response));
            Ok(responses.map_err(|status| {
                tracing::debug!(%status, "a stream of forwarded writes ended");
                StreamEnd::OutcomeUnknown
            }))
        };
        Self {
            leader,
            peer,
            leadership,
            messages,
            responses: responses.try_flatten_stream().boxed(),
            sent: InFlight::default(),
        }
    }

    pub(super) fn is_to(&self, peer: &Arc<Peer>) -> bool {
        Arc::ptr_eq(&self.peer, peer)
    }

    /// The number of messages with a write that has no response yet.
    pub(super) fn in_flight(&self) -> usize {
        self.sent.messages.len()
    }

    pub(super) fn send(&mut self, queued: Vec<QueuedWrite>) {
        let now = Instant::now();
        for batch in split_by_bytes(queued, |queued| queued.entry.len(), MESSAGE_BYTES_MAX) {
            let proposals = batch.iter().map(|queued| Proposal {
                entry: queued.entry.clone(),
                timeout: queued.deadline.saturating_duration_since(now),
            });
            let message = messages::encode_proposals(proposals.collect());
            match self.messages.try_send(message) {
                // If the stream has closed, these writes fail with all the others when it ends.
                Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => self.sent.add(batch),
                Err(mpsc::error::TrySendError::Full(_)) => respond_to_all(batch, &Attempt::Lost),
            }
        }
    }

    /// Waits for the leader's next responses, and passes them to their callers. Cancel-safe.
    pub(super) async fn receive(&mut self) -> Result<(), StreamEnd> {
        let responses = tokio::select! {
            biased;
            responses = self.responses.next() => responses.unwrap_or(Err(StreamEnd::OutcomeUnknown))?,
            // Request ids make it safe to resend these writes to the next leader.
            () = wait_until_deposed(&mut self.leadership, self.leader) => return Err(StreamEnd::OutcomeUnknown),
        };
        for (position, result) in responses {
            let Some(queued) = self.sent.take(position) else {
                tracing::warn!(
                    place = position,
                    "received a response that matches no forwarded write"
                );
                continue;
            };
            queued.respond(match result {
                Ok(AppliedProposal { index, outcome }) => Attempt::Applied { index, outcome },
                Err(unavailable) => Attempt::Failed(unavailable),
            });
        }
        Ok(())
    }

    /// Fails all writes that still wait for a response.
    pub(super) fn end(self, reason: StreamEnd) {
        let attempt = match reason {
            StreamEnd::Rejected => Attempt::Failed(Unavailable::not_leader(&Leadership::default())),
            StreamEnd::OutcomeUnknown => Attempt::Lost,
        };
        respond_to_all(self.sent.into_remaining(), &attempt);
    }
}

fn respond_to_all(writes: impl IntoIterator<Item = QueuedWrite>, attempt: &Attempt) {
    for queued in writes {
        queued.respond(attempt.clone());
    }
}

/// The writes that wait for a response, by position in the stream. The leader counts positions in the same
/// way.
struct InFlight<T> {
    /// The messages in the order sent. Each has at least one waiting write.
    messages: VecDeque<Message<T>>,
    next: usize,
}

struct Message<T> {
    first: usize,
    writes: Vec<Option<T>>,
    waiting: usize,
}

impl<T> Default for InFlight<T> {
    fn default() -> Self {
        Self {
            messages: VecDeque::new(),
            next: 0,
        }
    }
}

impl<T> InFlight<T> {
    /// Adds the writes of one message, which must not be empty.
    fn add(&mut self, writes: Vec<T>) {
        let (first, waiting) = (self.next, writes.len());
        self.next += waiting;
        self.messages.push_back(Message {
            first,
            writes: writes.into_iter().map(Some).collect(),
            waiting,
        });
    }

    fn take(&mut self, position: usize) -> Option<T> {
        let after = self.messages.partition_point(|message| message.first <= position);
        let at = after.checked_sub(1)?;
        let message = &mut self.messages[at];
        let write = message.writes.get_mut(position - message.first)?.take()?;
        message.waiting -= 1;
        if message.waiting == 0 {
            self.messages.remove(at);
        }
        Some(write)
    }

    fn into_remaining(self) -> impl Iterator<Item = T> {
        self.messages
            .into_iter()
            .flat_map(|message| message.writes)
            .flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_match_their_writes_in_any_order() {
        let mut sent = InFlight::default();
        sent.add(vec!["a", "b"]);
        sent.add(vec!["c"]);
        sent.add(vec!["d", "e"]);
        // Columns: the name, the position, the write returned, and the messages still in flight.
        let cases = [
            ("the middle message", 2, Some("c"), 2),
            ("a duplicate response", 2, None, 2),
            ("a write of the last message", 4, Some("e"), 2),
            ("a write of the first message", 0, Some("a"), 2),
            ("a message's last waiting write", 1, Some("b"), 1),
            ("a write of a finished message", 0, None, 1),
            ("a position that was never sent", 5, None, 1),
            ("the largest position", usize::MAX, None, 1),
        ];
        for (name, position, want, messages) in cases {
            assert_eq!(
                (sent.take(position), sent.messages.len()),
                (want, messages),
                "{name}"
            );
        }
        sent.add(vec!["f"]);
        assert_eq!(sent.take(5), Some("f"), "positions keep counting");
        assert_eq!(sent.into_remaining().collect::<Vec<_>>(), ["d"]);
    }
}
