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
use tokio::time::{Instant, timeout_at};

use crate::core::Core;
use crate::error::{Error, Outcome};
use crate::handle::Handle;
use crate::topology::closed;

/// Under way at once: who asks just after one has left need not wait until it is back. More would only divide the callers among
/// smaller requests.
const IN_FLIGHT_MAX: usize = 2;
/// Callers that wait to be noticed; a further one waits before it asks.
const QUEUED_MAX: usize = 16_384;

/// Allocates ranges from the cluster, one request at a time.
pub(crate) trait RangeSource: Send + 'static {
    /// Most of them that one request takes.
    const MAX: u64;

    /// Gets `count` consecutive ones, however long it takes, and gives the first.
    fn get(&mut self, count: u64) -> impl Future<Output = Result<u64, Error>> + Send;
}

/// The queue of the batching task, which ends with the client.
#[derive(Debug)]
pub(crate) struct RangeBatcher(mpsc::Sender<RangeRequest>);

#[derive(Debug)]
struct RangeRequest {
    count: u64,
    first: oneshot::Sender<Result<u64, Error>>,
}

impl RangeBatcher {
    /// `source` makes one for each request that may be under way.
    pub(crate) fn start<G: RangeSource>(core: &Arc<Core>, source: impl Fn() -> G) -> Self {
        let (asks, asked) = mpsc::channel(QUEUED_MAX);
        let sources = std::iter::repeat_with(source).take(IN_FLIGHT_MAX).collect();
        let mut views = core.topology.views();
        core.spawn(async move {
            tokio::select! {
                () = serve(sources, asked) => {}
                () = closed(&mut views) => {}
            }
        });
        Self(asks)
    }

    /// Takes `count` consecutive numbers, which one request can take, within the call timeout.
    pub(crate) async fn take(&self, name: &str, count: u64, handle: &Handle) -> Result<Range<u64>, Error> {
        let gone = || Error::closed(Outcome::NotExecuted);
        let (first, taken) = oneshot::channel();
        let taken = async {
            self.0
                .send(RangeRequest { count, first })
                .await
                .map_err(|_| gone())?;
            taken.await.map_err(|_| gone())?
        };
        let first = match timeout_at(Instant::now() + handle.call_timeout(), taken).await {
            Ok(first) => first?,
            Err(_) => {
                return Err(Error::Unavailable {
                    // What was taken and not handed over is missed by nobody.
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

/// Answers until nobody can ask any more.
async fn serve<G: RangeSource>(mut idle: Vec<G>, mut asked: mpsc::Receiver<RangeRequest>) {
    let mut in_flight = FuturesUnordered::new();
    let mut asks: Vec<RangeRequest> = Vec::new();
    loop {
        tokio::select! {
            Some(source) = in_flight.next() => idle.push(source),
            noticed = asked.recv_many(&mut asks, QUEUED_MAX), if asks.is_empty() && !idle.is_empty() => {
                if noticed == 0 {
                    return;
                }
            }
        }
        while asks.len() < QUEUED_MAX
            && let Ok(ask) = asked.try_recv()
        {
            asks.push(ask);
        }
        asks.retain(|ask| !ask.first.is_closed());
        while !asks.is_empty()
            && let Some(source) = idle.pop()
        {
            let (served, count) = together(asks.iter().map(|ask| ask.count), G::MAX);
            in_flight.push(ask(source, asks.drain(..served).collect(), count));
        }
    }
}

/// Makes one request for these, and gives the giver back.
async fn ask<G: RangeSource>(mut source: G, asks: Vec<RangeRequest>, count: u64) -> G {
    let mut got = source.get(count).await;
    for ask in asks {
        let first = match &mut got {
            Ok(next) => {
                let first = *next;
                *next = next.saturating_add(ask.count);
                Ok(first)
            }
            Err(error) => Err(error.again()),
        };
        // Who has given up does not listen.
        let _ = ask.first.send(first);
    }
    source
}

/// How many of the asks fit into one request, and how many numbers they want. The first always fits.
fn together(counts: impl Iterator<Item = u64>, max: u64) -> (usize, u64) {
    let (mut served, mut all) = (0, 0_u64);
    for count in counts {
        let more = all.saturating_add(count);
        if served > 0 && more > max {
            break;
        }
        (served, all) = (served + 1, more);
    }
    (served, all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn asks_share_a_request_as_long_as_they_fit() {
        let cases: [(&[u64], (usize, u64)); 6] = [
            (&[], (0, 0)),
            (&[1], (1, 1)),
            (&[1, 2, 3], (3, 6)),
            (&[4, 6, 1], (2, 10)),
            (&[10, 1], (1, 10)),
            (&[9, 2, 1], (1, 9)),
        ];
        for (counts, want) in cases {
            assert_eq!(together(counts.iter().copied(), 10), want, "{counts:?}");
        }
    }

    /// Says what it is asked for, and answers when it is told.
    struct Told {
        questions: mpsc::UnboundedSender<(u64, oneshot::Sender<u64>)>,
    }

    impl RangeSource for Told {
        const MAX: u64 = 10;

        async fn get(&mut self, count: u64) -> Result<u64, Error> {
            let (answer, told) = oneshot::channel();
            self.questions.send((count, answer)).expect("the test listens");
            Ok(told.await.expect("the test answers"))
        }
    }

    #[tokio::test]
    async fn two_requests_are_under_way_and_who_comes_later_shares_the_next() {
        let (questions, mut asked) = mpsc::unbounded_channel();
        let told = || Told {
            questions: questions.clone(),
        };
        let (asks, callers) = mpsc::channel(8);
        let serving = tokio::spawn(serve(vec![told(), told()], callers));
        let take = |count| {
            let (first, taken) = oneshot::channel();
            asks.try_send(RangeRequest { count, first })
                .expect("there is room");
            taken
        };
        let first = take(1);
        let (one, answer_first) = asked.recv().await.expect("a request");
        let second = take(2);
        let (two, answer_second) = asked.recv().await.expect("another while the first is under way");
        assert_eq!((one, two), (1, 2));
        let (third, fourth, fifth) = (take(3), take(4), take(5));
        // The later one may come back first.
        answer_second.send(100).expect("it listens");
        assert_eq!(second.await.expect("answered").expect("numbers"), 100);
        let (both, answer_both) = asked.recv().await.expect("those that fit together");
        assert_eq!(both, 7);
        assert!(asked.try_recv().is_err(), "two at most are under way");
        answer_both.send(200).expect("it listens");
        assert_eq!(third.await.expect("answered").expect("numbers"), 200);
        assert_eq!(fourth.await.expect("answered").expect("numbers"), 203);
        let (last, answer_last) = asked.recv().await.expect("the one that did not fit");
        assert_eq!(last, 5);
        answer_last.send(300).expect("it listens");
        assert_eq!(fifth.await.expect("answered").expect("numbers"), 300);
        answer_first.send(10).expect("it listens");
        assert_eq!(first.await.expect("answered").expect("numbers"), 10);
        drop(asks);
        serving.await.expect("it ends when nobody can ask");
    }
}
