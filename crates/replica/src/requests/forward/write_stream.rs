//! The stream on which writes travel to one leader, and the writes that wait for its responses.
//!
//! The stream stays open until the leader changes or the connection breaks. Each write then gets the leader's response,
//! or learns how the stream ended.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryFutureExt, TryStreamExt};
use quorate_types::NodeId;
use quorate_types::limits::APPEND_BYTES_MAX;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

use super::retry::Attempt;
use super::writes::Queued;
use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::consensus::transport::client::Peer;
use crate::consensus::transport::wire;
use crate::requests::messages::{self, Answered, PROPOSALS_PER_MESSAGE_MAX, Proposal, Proposed, batches};
use crate::requests::routing::{deposed, is_rejection};

/// Bytes of commands in one message, unless a single one has more.
const MESSAGE_BYTES_MAX: usize = APPEND_BYTES_MAX;
/// Messages that were sent and have not left yet. More cannot be: each has a write, and at most [`PROPOSALS_PER_MESSAGE_MAX`] writes are sent
/// together while a few messages are under way. Beyond it a write would be lost, and is told so.
const UNSENT_MAX: usize = 2 * PROPOSALS_PER_MESSAGE_MAX;

/// The open stream to one leader.
pub(super) struct WriteStream {
    leader: NodeId,
    peer: Arc<Peer>,
    leadership: watch::Receiver<Leadership>,
    messages: mpsc::Sender<wire::ProposeRequest>,
    answers: BoxStream<'static, Result<Vec<Answered>, Over>>,
    sent: Sent<Queued>,
}

/// How a line ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Over {
    /// The peer turned it away before it read what was in it.
    Refused,
    /// What became of the writes without an answer is not known.
    Broken,
}

impl WriteStream {
    /// A line to `leader`, who is asked with the first message.
    pub(super) fn open(leader: NodeId, peer: Arc<Peer>, leadership: watch::Receiver<Leadership>) -> Self {
        let (messages, unsent) = mpsc::channel(UNSENT_MAX);
        let request = peer.request(ReceiverStream::new(unsent));
        let mut client = peer.forwarding();
        let answers = async move {
            let answers = client.propose(request).await.map_err(|status| {
                tracing::debug!(%status, "could not forward writes to the leader");
                match is_rejection(&status) {
                    true => Over::Refused,
                    false => Over::Broken,
                }
            })?;
            let answers = answers
                .into_inner()
                .and_then(async |answer| messages::from_proposed(answer));
            Ok(answers.map_err(|status| {
                tracing::debug!(%status, "a stream of forwarded writes ended");
                Over::Broken
            }))
        };
        Self {
            leader,
            peer,
            leadership,
            messages,
            answers: answers.try_flatten_stream().boxed(),
            sent: Sent::default(),
        }
    }

    pub(super) fn leads_to(&self, peer: &Arc<Peer>) -> bool {
        Arc::ptr_eq(&self.peer, peer)
    }

    /// Messages with writes that have no answer yet.
    pub(super) fn under_way(&self) -> usize {
        self.sent.messages.len()
    }

    pub(super) fn send(&mut self, queued: Vec<Queued>) {
        let now = Instant::now();
        for batch in batches(queued, |queued| queued.entry.len(), MESSAGE_BYTES_MAX) {
            let proposals = batch.iter().map(|queued| Proposal {
                entry: queued.entry.clone(),
                patience: queued.deadline.saturating_duration_since(now),
            });
            let message = messages::to_proposals(proposals.collect());
            match self.messages.try_send(message) {
                // A line that is closed is over, which its writes hear with all others.
                Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => self.sent.add(batch),
                Err(mpsc::error::TrySendError::Full(_)) => tell(batch, &Attempt::Lost),
            }
        }
    }

    /// Waits for what the leader says next, and passes it on. Cancel-safe.
    pub(super) async fn hear(&mut self) -> Result<(), Over> {
        let answers = tokio::select! {
            biased;
            answers = self.answers.next() => answers.unwrap_or(Err(Over::Broken))?,
            // Whoever it is, the numbers see to it that asking the next leader as well does no harm.
            () = deposed(&mut self.leadership, self.leader) => return Err(Over::Broken),
        };
        for (place, said) in answers {
            let Some(queued) = self.sent.take(place) else {
                tracing::warn!(place, "received a response that matches no forwarded write");
                continue;
            };
            queued.tell(match said {
                Ok(Proposed { index, outcome }) => Attempt::Decided { index, outcome },
                Err(unavailable) => Attempt::Failed(unavailable),
            });
        }
        Ok(())
    }

    /// Tells all that still wait.
    pub(super) fn end(self, over: Over) {
        let attempt = match over {
            Over::Refused => Attempt::Failed(Unavailable::not_leader(&Leadership::default())),
            Over::Broken => Attempt::Lost,
        };
        tell(self.sent.rest(), &attempt);
    }
}

fn tell(writes: impl IntoIterator<Item = Queued>, attempt: &Attempt) {
    for queued in writes {
        queued.tell(attempt.clone());
    }
}

/// What waits for answers, by the places that the leader counts, too.
struct Sent<T> {
    /// In the order in which they left; none without a write that waits.
    messages: VecDeque<Message<T>>,
    /// The place of the next write.
    next: usize,
}

struct Message<T> {
    first: usize,
    writes: Vec<Option<T>>,
    waiting: usize,
}

impl<T> Default for Sent<T> {
    fn default() -> Self {
        Self {
            messages: VecDeque::new(),
            next: 0,
        }
    }
}

impl<T> Sent<T> {
    /// A message that is not empty.
    fn add(&mut self, writes: Vec<T>) {
        let (first, waiting) = (self.next, writes.len());
        self.next += waiting;
        self.messages.push_back(Message {
            first,
            writes: writes.into_iter().map(Some).collect(),
            waiting,
        });
    }

    /// The write at `place`, which waits no more. `None` when none waits there.
    fn take(&mut self, place: usize) -> Option<T> {
        let behind = self.messages.partition_point(|message| message.first <= place);
        let at = behind.checked_sub(1)?;
        let message = &mut self.messages[at];
        let write = message.writes.get_mut(place - message.first)?.take()?;
        message.waiting -= 1;
        if message.waiting == 0 {
            self.messages.remove(at);
        }
        Some(write)
    }

    fn rest(self) -> impl Iterator<Item = T> {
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
    fn answers_find_their_writes_in_any_order() {
        let mut sent = Sent::default();
        sent.add(vec!["a", "b"]);
        sent.add(vec!["c"]);
        sent.add(vec!["d", "e"]);
        let cases = [
            ("the middle one", 2, Some("c"), 2),
            ("the same again", 2, None, 2),
            ("a later one", 4, Some("e"), 2),
            ("an earlier one", 0, Some("a"), 2),
            ("the last of its message", 1, Some("b"), 1),
            ("of a message that is done", 0, None, 1),
            ("one that never was", 5, None, 1),
            ("the largest", usize::MAX, None, 1),
        ];
        for (name, place, want, messages) in cases {
            assert_eq!(
                (sent.take(place), sent.messages.len()),
                (want, messages),
                "{name}"
            );
        }
        sent.add(vec!["f"]);
        assert_eq!(sent.take(5), Some("f"), "places go on");
        assert_eq!(sent.rest().collect::<Vec<_>>(), ["d"]);
    }
}
