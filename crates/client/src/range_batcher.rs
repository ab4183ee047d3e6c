//! Batches concurrent allocations of ids or timestamps into shared requests.
//!
//! At most [`IN_FLIGHT_MAX`] requests are in flight, and callers that arrive meanwhile share the next one. A
//! caller's range comes from a request sent after its call began, so timestamps increase whichever response
//! arrives first.

use std::ops::Range;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{mpsc, oneshot};
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

use crate::core::Core;
use crate::error::{Error, Outcome};
use crate::handle::Handle;
use crate::topology::wait_until_closed;

/// With two requests in flight, a caller that arrives just after a request was sent need not wait for its
/// response. A higher limit would only split the callers among smaller requests.
const IN_FLIGHT_MAX: usize = 2;
const QUEUED_MAX: usize = 16_384;

/// Allocates ranges from the cluster, one request at a time.
pub(crate) trait RangeSource: Send + 'static {
    const PER_REQUEST_MAX: u64;

    /// Allocates `count` consecutive numbers and returns the first. Callers apply their own timeouts.
    fn allocate(&mut self, count: u64) -> impl Future<Output = Result<u64, Error>> + Send;
}

/// The queue of the batching task, which ends with the client.
#[derive(Debug)]
pub(crate) struct RangeBatcher(mpsc::Sender<RangeRequest>);

#[derive(Debug)]
struct RangeRequest {
    count: u64,
    reply: oneshot::Sender<Result<u64, Error>>,
}

impl RangeBatcher {
    /// Starts the batching task. `source` is called [`IN_FLIGHT_MAX`] times, to create one source per slot.
    pub(crate) fn start<S: RangeSource>(core: &Arc<Core>, source: impl Fn() -> S) -> Self {
        let (requests, queue) = mpsc::channel(QUEUED_MAX);
        let sources = std::iter::repeat_with(source).take(IN_FLIGHT_MAX).collect();
        let mut topology_updates = core.topology.watch_view();
        core.spawn(async move {
            tokio::select! {
                () = serve(sources, queue) => {}
                () = wait_until_closed(&mut topology_updates) => {}
            }
        });
        Self(requests)
    }

    /// Allocates `count` consecutive numbers, which must fit into one request. Errors cite `name`.
    pub(crate) async fn take(&self, name: &str, count: u64, handle: &Handle) -> Result<Range<u64>, Error> {
        let closed_error = || Error::closed(Outcome::NotExecuted);
        let (reply, taken) = oneshot::channel();
        let taken = async {
            if self.0.send(RangeRequest { count, reply }).await.is_err() {
                // A closed queue fails without yielding, so a loop that retries would block its thread.
                yield_now().await;
                return Err(closed_error());
            }
            taken.await.map_err(|_| closed_error())?
        };
        let first = match timeout_at(Instant::now() + handle.call_timeout(), taken).await {
            Ok(first) => first?,
            Err(_) => {
                return Err(Error::Unavailable {
                    // Numbers that were allocated but not delivered are simply skipped.
                    outcome: Outcome::NotExecuted,
                    why: format!(
                        "{name} got no response within {:?}; now {}",
                        handle.call_timeout(),
                        handle.core().topology.describe()
                    ),
                });
            }
        };
        let end = first.checked_add(count);
        let end = end.ok_or_else(|| {
            Error::protocol(format!(
                "{name}: a range of {count} starting at {first} overflows"
            ))
        })?;
        Ok(first..end)
    }
}

/// Serves the queue until all its senders are dropped.
async fn serve<S: RangeSource>(mut idle: Vec<S>, mut queue: mpsc::Receiver<RangeRequest>) {
    let mut in_flight = FuturesUnordered::new();
    let mut requests: Vec<RangeRequest> = Vec::new();
    loop {
        tokio::select! {
            Some(source) = in_flight.next() => idle.push(source),
            received = queue.recv_many(&mut requests, QUEUED_MAX), if requests.is_empty() && !idle.is_empty() => {
                if received == 0 {
                    return;
                }
            }
        }
        while requests.len() < QUEUED_MAX
            && let Ok(request) = queue.try_recv()
        {
            requests.push(request);
        }
        requests.retain(|request| !request.reply.is_closed());
        while !requests.is_empty()
            && let Some(source) = idle.pop()
        {
            let (batched, count) =
                batch_size(requests.iter().map(|request| request.count), S::PER_REQUEST_MAX);
            in_flight.push(send_batch(source, requests.drain(..batched).collect(), count));
        }
    }
}

/// Sends one request for a batch and splits the range among its callers. Returns the source for reuse.
async fn send_batch<S: RangeSource>(mut source: S, requests: Vec<RangeRequest>, count: u64) -> S {
    let mut result = source.allocate(count).await;
    for request in requests {
        let first = match &mut result {
            Ok(next) => {
                let first = *next;
                *next = next.saturating_add(request.count);
                Ok(first)
            }
            Err(error) => Err(error.duplicate()),
        };
        // The caller may have timed out.
        let _ = request.reply.send(first);
    }
    source
}

/// Returns how many of the counts fit into one request, and their sum. The first always fits.
fn batch_size(counts: impl Iterator<Item = u64>, max: u64) -> (usize, u64) {
    let (mut batched, mut total) = (0, 0_u64);
    for count in counts {
        let next_total = total.saturating_add(count);
        if batched > 0 && next_total > max {
            break;
        }
        (batched, total) = (batched + 1, next_total);
    }
    (batched, total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_share_a_request_while_their_counts_fit() {
        let cases: [(&[u64], (usize, u64)); 6] = [
            (&[], (0, 0)),
            (&[1], (1, 1)),
            (&[1, 2, 3], (3, 6)),
            (&[4, 6, 1], (2, 10)),
            (&[10, 1], (1, 10)),
            (&[9, 2, 1], (1, 9)),
        ];
        for (counts, want) in cases {
            assert_eq!(batch_size(counts.iter().copied(), 10), want, "{counts:?}");
        }
    }

    /// Passes each request to the test, which responds to it.
    struct ManualSource {
        calls: mpsc::UnboundedSender<(u64, oneshot::Sender<u64>)>,
    }

    impl RangeSource for ManualSource {
        const PER_REQUEST_MAX: u64 = 10;

        async fn allocate(&mut self, count: u64) -> Result<u64, Error> {
            let (respond, response) = oneshot::channel();
            self.calls.send((count, respond)).expect("the test is receiving");
            Ok(response.await.expect("the test responds"))
        }
    }

    #[tokio::test]
    async fn two_requests_are_in_flight_and_later_callers_share_the_next() {
        let (calls, mut received) = mpsc::unbounded_channel();
        let source = || ManualSource { calls: calls.clone() };
        let (requests, callers) = mpsc::channel(8);
        let serving = tokio::spawn(serve(vec![source(), source()], callers));
        let take = |count| {
            let (reply, taken) = oneshot::channel();
            requests
                .try_send(RangeRequest { count, reply })
                .expect("the queue has space");
            taken
        };
        let first = take(1);
        let (one, respond_first) = received.recv().await.expect("a request");
        let second = take(2);
        let (two, respond_second) = received
            .recv()
            .await
            .expect("a second request while the first is in flight");
        assert_eq!((one, two), (1, 2));
        let (third, fourth, fifth) = (take(3), take(4), take(5));
        // The second response may arrive first.
        respond_second.send(100).expect("the source is waiting");
        assert_eq!(second.await.expect("a result").expect("a range"), 100);
        let (both, respond_both) = received.recv().await.expect("a request for callers 3 and 4");
        assert_eq!(both, 7);
        assert!(received.try_recv().is_err(), "at most two are in flight");
        respond_both.send(200).expect("the source is waiting");
        assert_eq!(third.await.expect("a result").expect("a range"), 200);
        assert_eq!(fourth.await.expect("a result").expect("a range"), 203);
        let (last, respond_last) = received.recv().await.expect("a request for caller 5");
        assert_eq!(last, 5);
        respond_last.send(300).expect("the source is waiting");
        assert_eq!(fifth.await.expect("a result").expect("a range"), 300);
        respond_first.send(10).expect("the source is waiting");
        assert_eq!(first.await.expect("a result").expect("a range"), 10);
        drop(requests);
        serving.await.expect("the task ends when the queue is closed");
    }
}
