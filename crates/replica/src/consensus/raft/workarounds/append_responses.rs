//! Keeps openraft from counting an append response for a request that was sent after it.
//!
//! openraft credits a response to every request in flight that ends at the same entry, including a later one that carries
//! only the commit index (`drain_acked` in `inflight_append_queue.rs`). A deposed leader could then take an old response
//! as proof that it still leads, and serve a stale read.
//!
//! So a response is passed on only when no other request in flight ends at the same entry, and no request is created
//! until openraft has processed it. A later response covers those that were withheld. Conflicts and errors pass at once:
//! they end the stream.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use futures_util::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};

use crate::consensus::raft::types::{LogId, RpcError, TypeConfig};

type Request = AppendEntriesRequest<TypeConfig>;
type Answer = Result<StreamAppendResult<TypeConfig>, RpcError>;

/// The requests of one stream as openraft makes them.
pub(crate) struct TrackedRequests<S> {
    inner: S,
    order: Arc<Order>,
}

/// Their answers as openraft is to see them.
pub(crate) struct OrderedResponses<S> {
    inner: S,
    order: Arc<Order>,
}

/// What the two know of each other.
#[derive(Default)]
pub(crate) struct Order(Mutex<State>);

#[derive(Default)]
struct State {
    /// Where the requests under way end.
    ends: VecDeque<Option<LogId>>,
    /// openraft has an answer in hand: a request that is made now would be taken for answered by it.
    noting: bool,
    /// Whoever wants the next request meanwhile.
    waiting: Option<Waker>,
}

impl Order {
    /// openraft has taken note of the last answer, or wants no more.
    fn noted(&self) {
        let waiting = {
            let mut state = self.lock();
            state.noting = false;
            state.waiting.take()
        };
        if let Some(waiting) = waiting {
            waiting.wake();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // Nothing in here leaves the state half changed.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S> TrackedRequests<S> {
    pub(crate) fn new(inner: S) -> Self {
        Self {
            inner,
            order: Arc::default(),
        }
    }

    /// For [`OrderedResponses::new`].
    pub(crate) fn order(&self) -> Arc<Order> {
        Arc::clone(&self.order)
    }
}

impl<S> OrderedResponses<S> {
    /// Out of what the peer says to the requests of this order.
    pub(crate) fn new(inner: S, order: Arc<Order>) -> Self {
        Self { inner, order }
    }
}

impl<S: Stream<Item = Request> + Unpin> Stream for TrackedRequests<S> {
    type Item = Request;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Request>> {
        let this = self.get_mut();
        let mut state = this.order.lock();
        if state.noting {
            state.waiting = Some(context.waker().clone());
            return Poll::Pending;
        }
        // Under the lock: a request counts as sent from the moment in which it is made.
        let request = ready!(this.inner.poll_next_unpin(context));
        if let Some(request) = &request {
            let last = request.entries.last().map(|entry| entry.log_id);
            state.ends.push_back(last.or(request.prev_log_id));
        }
        Poll::Ready(request)
    }
}

impl<S: Stream<Item = Answer> + Unpin> Stream for OrderedResponses<S> {
    type Item = Answer;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Answer>> {
        let this = self.get_mut();
        this.order.noted();
        loop {
            let answer = ready!(this.inner.poll_next_unpin(context));
            let Some(Ok(Ok(matching))) = &answer else {
                return Poll::Ready(answer);
            };
            quorate_types::sabotage!(AnswerForLater => return Poll::Ready(answer););
            let mut state = this.order.lock();
            state.ends.pop_front();
            if state.ends.front().is_none_or(|end| end > matching) {
                state.noting = true;
                return Poll::Ready(answer);
            }
        }
    }
}

/// Whoever makes the requests has to see that it is over, and end.
impl<S> Drop for OrderedResponses<S> {
    fn drop(&mut self) {
        self.order.noted();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, stream};
    use openraft::EntryPayload;
    use quorate_types::{NodeId, Term};
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::UnboundedReceiverStream;

    use super::*;
    use crate::consensus::raft::types;
    use crate::consensus::raft::types::{Entry, LeaderId};

    fn at(index: u64) -> LogId {
        let leader = LeaderId {
            term: 7,
            node_id: NodeId(1),
        };
        LogId::new(leader, index)
    }

    /// The entries after `previous` up to `last`; none when they are the same.
    fn request((previous, last): (u64, u64)) -> Request {
        let entries = (previous + 1..=last).map(|index| Entry {
            log_id: at(index),
            payload: EntryPayload::Blank,
        });
        Request {
            vote: types::vote(Term(7), NodeId(1), true),
            prev_log_id: Some(at(previous)),
            entries: entries.collect(),
            leader_commit: None,
        }
    }

    quorate_types::when_sabotage! {
        #[test]
        fn an_answer_for_later_requests_would_be_noticed() {
            use quorate_types::sabotage::{Bug, with};
            let judged = std::panic::catch_unwind(|| {
                with(Bug::AnswerForLater, an_answer_waits_for_those_that_name_the_same_entry);
            });
            assert!(judged.is_err());
        }
    }

    #[test]
    fn an_answer_waits_for_those_that_name_the_same_entry() {
        type Case<'a> = (&'a str, &'a [(u64, u64)], &'a [Option<u64>]);
        let cases: [Case; 4] = [
            ("entries", &[(0, 3), (3, 5)], &[Some(3), Some(5)]),
            (
                "a commit index behind its entries",
                &[(0, 3), (3, 3), (3, 5)],
                &[None, Some(3), Some(5)],
            ),
            ("two of them", &[(3, 3), (3, 3), (3, 3)], &[None, None, Some(3)]),
            (
                "entries behind a commit index",
                &[(3, 3), (3, 5)],
                &[Some(3), Some(5)],
            ),
        ];
        for (name, sent, want) in cases {
            let mut requests = TrackedRequests::new(stream::iter(sent.iter().copied().map(request)));
            let (peer, said) = mpsc::unbounded_channel();
            let mut answers = OrderedResponses::new(UnboundedReceiverStream::new(said), requests.order());
            for _ in sent {
                assert!(requests.next().now_or_never().flatten().is_some(), "{name}");
            }
            let seen = sent.iter().map(|(_, last)| {
                peer.send(Ok(Ok(Some(at(*last))))).expect("somebody listens");
                let answer = answers.next().now_or_never().flatten()?;
                answer
                    .expect("an answer")
                    .expect("a good one")
                    .map(|id| id.index())
            });
            assert_eq!(seen.collect::<Vec<_>>(), want, "{name}");
        }
    }

    #[test]
    fn no_request_is_made_while_an_answer_is_noted() {
        let mut requests = TrackedRequests::new(stream::iter([(0, 3), (3, 3)].map(request)));
        let first = requests.next().now_or_never();
        assert!(first.flatten().is_some());
        let said = stream::iter([Ok(Ok(Some(at(3))))]).chain(stream::pending());
        let mut answers = OrderedResponses::new(said, requests.order());
        let answer = answers.next().now_or_never();
        assert!(answer.flatten().is_some());
        assert!(
            requests.next().now_or_never().is_none(),
            "openraft has the answer in hand"
        );
        assert!(answers.next().now_or_never().is_none(), "there are no more");
        let second = requests.next().now_or_never();
        assert!(second.flatten().is_some(), "it has taken note");
    }

    #[test]
    fn who_wants_no_more_answers_holds_nobody_up() {
        let mut requests = TrackedRequests::new(stream::iter([(0, 3)].map(request)));
        assert!(requests.next().now_or_never().flatten().is_some());
        let mut answers = OrderedResponses::new(stream::iter([Ok(Ok(Some(at(3))))]), requests.order());
        assert!(answers.next().now_or_never().flatten().is_some());
        drop(answers);
        let end = requests.next().now_or_never();
        assert!(
            end.is_some_and(|request| request.is_none()),
            "the requests come to their end"
        );
    }
}
