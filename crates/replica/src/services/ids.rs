//! Allocates ids from ranges that are reserved through the log.
//!
//! Only the replica that reserved a range uses it, even after a leader change, so ids are unique without a
//! leadership check. The next range is prefetched. Ids are not monotonic, and the unused ids of a range are
//! lost.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_coordinator::{AllocId, CoordinatorReply};
use quorate_machine::{Command, Rejection, Reply};
use quorate_types::limits::IDS_PER_REQUEST_MAX;
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::base::unavailable::Unavailable;
use crate::requests::proposer::Proposer;

/// A reserved range has this many times the ids of the request that triggered the reservation.
const REQUESTS_PER_RANGE: u64 = 1_000;
/// The timeout for prefetching a range. After a failure, the next request triggers another prefetch.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(crate) struct IdAllocator {
    proposer: Proposer,
    /// A caller that finds too few ids holds the lock while it fetches a range. Later callers wait and share
    /// that range.
    ranges: Arc<Mutex<Ranges>>,
    /// Requests a prefetch of the given size. The capacity is 1, because one range is fetched at a time. A
    /// further request is dropped, and the next allocation repeats it.
    prefetch: mpsc::Sender<u64>,
}

#[derive(Debug, Default)]
struct Ranges {
    current: Range<u64>,
    next: Range<u64>,
}

pub(crate) struct IdPrefetchTask {
    proposer: Proposer,
    ranges: Arc<Mutex<Ranges>>,
    prefetch: mpsc::Receiver<u64>,
}

impl IdAllocator {
    pub(crate) fn new(proposer: Proposer) -> (Self, IdPrefetchTask) {
        let (sender, prefetch) = mpsc::channel(1);
        let ranges = Arc::default();
        let task = IdPrefetchTask {
            proposer: proposer.clone(),
            ranges: Arc::clone(&ranges),
            prefetch,
        };
        let ids = Self {
            proposer,
            ranges,
            prefetch: sender,
        };
        (ids, task)
    }

    /// Allocates `count` consecutive ids and returns the first.
    pub(crate) async fn take(
        &self,
        count: u64,
        deadline: Instant,
    ) -> Result<Result<u64, Rejection>, Unavailable> {
        let ranges = timeout_at(deadline, self.ranges.lock()).await;
        let mut ranges = ranges.map_err(|_| Unavailable::TimedOut)?;
        if let Some(first) = ranges.allocate(count) {
            if ranges.next.is_empty() {
                // The channel is full during a prefetch, and closed when the replica stops.
                let _ = self.prefetch.try_send(range_size_for(count));
            }
            return Ok(Ok(first));
        }
        match fetch(&self.proposer, range_size_for(count), deadline).await? {
            Ok(range) => {
                ranges.current = range.start + count..range.end;
                Ok(Ok(range.start))
            }
            Err(rejection) => Ok(Err(rejection)),
        }
    }
}

impl IdPrefetchTask {
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let fetching = async {
            while let Some(count) = self.prefetch.recv().await {
                // Skip a duplicate prefetch request: the next range has been fetched meanwhile.
                if !self.ranges.lock().await.next.is_empty() {
                    continue;
                }
                let deadline = Instant::now() + FETCH_TIMEOUT;
                // An error means that the leader is changing. The next allocation finds that out itself.
                if let Ok(Ok(range)) = fetch(&self.proposer, count, deadline).await {
                    self.ranges.lock().await.next = range;
                }
            }
        };
        tokio::select! {
            () = fetching => {}
            () = stop.cancelled() => {}
        }
    }
}

async fn fetch(
    proposer: &Proposer,
    count: u64,
    deadline: Instant,
) -> Result<Result<Range<u64>, Rejection>, Unavailable> {
    let command = Command::from(AllocId { count });
    let result = match proposer.propose(&command, None, deadline).await {
        Ok(result) => result,
        // Whether or not the range was reserved, none of its ids was issued.
        Err(Unavailable::OutcomeUnknown) => return Err(Unavailable::TimedOut),
        Err(unavailable) => return Err(unavailable),
    };
    match result.outcome {
        Ok(Reply::Coordinator(CoordinatorReply::IdsAllocated { first, count })) => {
            Ok(Ok(first..first + count))
        }
        Ok(other) => unreachable!("an allocation returns ids, not {other:?}"),
        Err(rejection) => Ok(Err(rejection)),
    }
}

impl Ranges {
    /// Takes `count` ids from one range. Returns `None` if neither has enough, or if `count` is 0, which the
    /// state machine rejects.
    fn allocate(&mut self, count: u64) -> Option<u64> {
        if let Some(first) = allocate(&mut self.current, count) {
            return Some(first);
        }
        let first = allocate(&mut self.next, count)?;
        self.current = std::mem::take(&mut self.next);
        Some(first)
    }
}

fn allocate(range: &mut Range<u64>, count: u64) -> Option<u64> {
    if !(1..=range.end - range.start).contains(&count) {
        return None;
    }
    let first = range.start;
    range.start += count;
    Some(first)
}

/// The size of the range to reserve for a request. A `count` that is 0 or too large is passed on unchanged,
/// for the state machine to reject.
fn range_size_for(count: u64) -> u64 {
    let scaled = count.saturating_mul(REQUESTS_PER_RANGE);
    scaled.min(IDS_PER_REQUEST_MAX).max(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_id_of_a_range_is_issued_once() {
        let mut ranges = Ranges {
            current: 10..20,
            next: 50..60,
        };
        let cases = [
            ("from the current range", 3, Some(10)),
            ("zero ids", 0, None),
            ("more ids than either range has", 11, None),
            ("from the current range again", 5, Some(13)),
            ("too few left: switches to the next range", 4, Some(50)),
            ("the rest of the old range is discarded", 7, None),
            ("the whole rest of the range", 6, Some(54)),
            ("both ranges are exhausted", 1, None),
        ];
        for (name, count, want) in cases {
            assert_eq!(ranges.allocate(count), want, "{name}");
        }
    }

    #[test]
    fn the_range_size_is_a_capped_multiple_of_the_requested_count() {
        let max = IDS_PER_REQUEST_MAX;
        let cases = [
            (0, 0),
            (1, 1_000),
            (20, 20_000),
            (5_000, max),
            (max, max),
            (max + 1, max + 1),
            (u64::MAX, u64::MAX),
        ];
        for (count, want) in cases {
            assert_eq!(range_size_for(count), want, "{count}");
        }
    }
}
