//! Keeps openraft from counting an append response as the response to a request that was sent later.
//!
//! openraft credits a response to every request in flight that ends at the same entry, including a later one
//! that carries only the commit index (`drain_acked` in `inflight_append_queue.rs`). A deposed leader could
//! then take an old response as proof that it still leads, and serve a stale read.
//!
//! So a response is passed on only when no other request in flight ends at the same entry, and no request is
//! created until openraft has processed it. A later response covers those that were withheld. Conflicts and
//! errors are forwarded at once: they end the stream.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use futures_util::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};

use crate::consensus::raft::types::{LogId, RpcError, TypeConfig};

type Request = AppendEntriesRequest<TypeConfig>;
type Response = Result<StreamAppendResult<TypeConfig>, RpcError>;

pub(crate) struct TrackedRequests<S> {
    inner: S,
    in_flight: Arc<InFlight>,
}

pub(crate) struct OrderedResponses<S> {
    inner: S,
    in_flight: Arc<InFlight>,
}

#[derive(Default)]
pub(crate) struct InFlight(Mutex<State>);

#[derive(Default)]
struct State {
    /// The last entry of each request in flight.
    ends: VecDeque<Option<LogId>>,
    /// openraft is processing a response, and would credit it to a request that is created now.
    is_processing: bool,
    /// The task that waits to create the next request.
    waiting: Option<Waker>,
}

impl InFlight {
    /// Records that openraft has processed the last response, or has dropped the stream.
    fn finish_processing(&self) {
        let waiting = {
            let mut state = self.lock();
            state.is_processing = false;
            state.waiting.take()
        };
        if let Some(waiting) = waiting {
            waiting.wake();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S> TrackedRequests<S> {
    pub(crate) fn new(inner: S) -> Self {
        Self {
            inner,
            in_flight: Arc::default(),
        }
    }

    pub(crate) fn in_flight(&self) -> Arc<InFlight> {
        Arc::clone(&self.in_flight)
    }
}

impl<S> OrderedResponses<S> {
    pub(crate) fn new(inner: S, in_flight: Arc<InFlight>) -> Self {
        Self { inner, in_flight }
    }
}

impl<S: Stream<Item = Request> + Unpin> Stream for TrackedRequests<S> {
    type Item = Request;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Request>> {
        let this = self.get_mut();
        let mut state = this.in_flight.lock();
        if state.is_processing {
            state.waiting = Some(context.waker().clone());
            return Poll::Pending;
        }
        // Polled under the lock, because a request counts as sent as soon as it is created.
        let request = ready!(this.inner.poll_next_unpin(context));
        if let Some(request) = &request {
            let last = request.entries.last().map(|entry| entry.log_id);
            state.ends.push_back(last.or(request.prev_log_id));
        }
        Poll::Ready(request)
    }
}

impl<S: Stream<Item = Response> + Unpin> Stream for OrderedResponses<S> {
    type Item = Response;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Response>> {
        let this = self.get_mut();
        this.in_flight.finish_processing();
        loop {
            let response = ready!(this.inner.poll_next_unpin(context));
            let Some(Ok(Ok(matching))) = &response else {
                return Poll::Ready(response);
            };
            // In test builds, this injected bug disables the workaround.
            quorate_types::planted_bug!(AckTooBroad => return Poll::Ready(response););
            let mut state = this.in_flight.lock();
            state.ends.pop_front();
            if state.ends.front().is_none_or(|end| end > matching) {
                state.is_processing = true;
                return Poll::Ready(response);
            }
        }
    }
}

/// Wakes the request stream, so that it can end.
impl<S> Drop for OrderedResponses<S> {
    fn drop(&mut self) {
        self.in_flight.finish_processing();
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
    use crate::consensus::raft::types::{self, Entry, LeaderId};

    fn at(index: u64) -> LogId {
        let leader = LeaderId {
            term: 7,
            node_id: NodeId(1),
        };
        LogId::new(leader, index)
    }

    /// Builds a request with the entries `previous + 1..=last`, which may be empty.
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

    quorate_types::if_bugs_are_planted! {
        #[test]
        fn crediting_a_response_to_later_requests_would_be_noticed() {
            use quorate_types::sabotage::{Bug, with_bug};
            let result = std::panic::catch_unwind(|| {
                let test = a_response_is_withheld_while_another_request_ends_at_the_same_entry;
                with_bug(Bug::AckTooBroad, test);
            });
            assert!(result.is_err());
        }
    }

    #[test]
    fn a_response_is_withheld_while_another_request_ends_at_the_same_entry() {
        type Case<'a> = (&'a str, &'a [(u64, u64)], &'a [Option<u64>]);
        let cases: [Case; 4] = [
            ("only entries", &[(0, 3), (3, 5)], &[Some(3), Some(5)]),
            (
                "an empty append follows entries",
                &[(0, 3), (3, 3), (3, 5)],
                &[None, Some(3), Some(5)],
            ),
            ("empty appends", &[(3, 3), (3, 3), (3, 3)], &[None, None, Some(3)]),
            (
                "entries follow an empty append",
                &[(3, 3), (3, 5)],
                &[Some(3), Some(5)],
            ),
        ];
        for (name, sent, want) in cases {
            let mut requests = TrackedRequests::new(stream::iter(sent.iter().copied().map(request)));
            let (peer, received) = mpsc::unbounded_channel();
            let mut responses =
                OrderedResponses::new(UnboundedReceiverStream::new(received), requests.in_flight());
            for _ in sent {
                assert!(requests.next().now_or_never().flatten().is_some(), "{name}");
            }
            let seen = sent.iter().map(|(_, last)| {
                peer.send(Ok(Ok(Some(at(*last))))).expect("the receiver exists");
                let response = responses.next().now_or_never().flatten()?;
                response
                    .expect("a response")
                    .expect("a matching log")
                    .map(|id| id.index())
            });
            assert_eq!(seen.collect::<Vec<_>>(), want, "{name}");
        }
    }

    #[test]
    fn no_request_is_created_while_a_response_is_processed() {
        let mut requests = TrackedRequests::new(stream::iter([(0, 3), (3, 3)].map(request)));
        let first = requests.next().now_or_never();
        assert!(first.flatten().is_some());
        let received = stream::iter([Ok(Ok(Some(at(3))))]).chain(stream::pending());
        let mut responses = OrderedResponses::new(received, requests.in_flight());
        let response = responses.next().now_or_never();
        assert!(response.flatten().is_some());
        assert!(
            requests.next().now_or_never().is_none(),
            "openraft is processing the response"
        );
        assert!(responses.next().now_or_never().is_none(), "no responses remain");
        let second = requests.next().now_or_never();
        assert!(second.flatten().is_some(), "openraft has processed the response");
    }

    #[test]
    fn dropping_the_responses_unblocks_the_requests() {
        let mut requests = TrackedRequests::new(stream::iter([(0, 3)].map(request)));
        assert!(requests.next().now_or_never().flatten().is_some());
        let mut responses = OrderedResponses::new(stream::iter([Ok(Ok(Some(at(3))))]), requests.in_flight());
        assert!(responses.next().now_or_never().flatten().is_some());
        drop(responses);
        let end = requests.next().now_or_never();
        assert!(
            end.is_some_and(|request| request.is_none()),
            "the request stream ends"
        );
    }
}
