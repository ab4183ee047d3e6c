//! A bounded FIFO queue that is emptied in batches. Writes, reads and lease requests all use it.
//!
//! There is one batching rule: whenever fewer batches than allowed are in flight, everything that waits is
//! sent as the next batch. No request waits for a timer. Batches grow by themselves as the load rises.

use tokio::sync::mpsc::{self, error::TrySendError};

use crate::base::unavailable::Unavailable;

/// Batches of writes in flight at once, at the leader and at each follower that forwards. With two, one batch
/// can be replicated while the other is synced or applied. Reads and lease requests allow one batch.
pub(crate) const WRITE_BATCHES_IN_FLIGHT_MAX: usize = 2;

/// The sending end of the queue. Cheap to clone.
pub(crate) struct BatchQueue<T> {
    sender: mpsc::Sender<T>,
    reason: &'static str,
}

/// Dropping it drops the waiting requests.
pub(crate) struct BatchReceiver<T>(mpsc::Receiver<T>);

/// A queue for `capacity` requests. `reason` is reported when it is full.
pub(crate) fn batch_queue<T>(capacity: usize, reason: &'static str) -> (BatchQueue<T>, BatchReceiver<T>) {
    let (sender, receiver) = mpsc::channel(capacity);
    (BatchQueue { sender, reason }, BatchReceiver(receiver))
}

impl<T> Clone for BatchQueue<T> {
    fn clone(&self) -> Self {
        Self {
            sender: self.sender.clone(),
            reason: self.reason,
        }
    }
}

impl<T> BatchQueue<T> {
    /// Enqueues a request. Fails at once if the queue is full or closed.
    pub(crate) fn push(&self, request: T) -> Result<(), Unavailable> {
        self.sender.try_send(request).map_err(|error| match error {
            TrySendError::Full(_) => Unavailable::Overloaded { what: self.reason },
            TrySendError::Closed(_) => Unavailable::Stopped,
        })
    }
}

impl<T> BatchReceiver<T> {
    /// Waits for a request, and returns all queued requests. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Vec<T> {
        self.next_up_to(usize::MAX).await
    }

    /// Like [`Self::next`], but takes only the oldest `limit` requests.
    pub(crate) async fn next_up_to(&mut self, limit: usize) -> Vec<T> {
        let mut batch = Vec::new();
        if self.0.recv_many(&mut batch, limit).await == 0 {
            // No sender is left, so the replica is stopping.
            std::future::pending::<()>().await;
        }
        batch
    }

    /// Like [`Self::next`], but the batch ends with the first request for which `has_room_after` is false.
    pub(crate) async fn next_while(&mut self, mut has_room_after: impl FnMut(&T) -> bool) -> Vec<T> {
        let mut batch = self.next_up_to(1).await;
        let mut waiting = self.0.len();
        batch.reserve(waiting);
        while batch.last().is_some_and(&mut has_room_after)
            && waiting > 0
            && let Ok(request) = self.0.try_recv()
        {
            batch.push(request);
            waiting -= 1;
        }
        batch
    }

    /// Appends the queued requests to a batch that is about to be retried.
    pub(crate) fn drain_into(&mut self, batch: &mut Vec<T>) {
        let waiting = self.0.len();
        batch.extend(std::iter::from_fn(|| self.0.try_recv().ok()).take(waiting));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn batches_keep_the_order_and_are_returned_without_delay() {
        let (queue, mut batches) = batch_queue(64, "tests");
        assert_eq!(batches.next().now_or_never(), None);
        (1..=20).for_each(|request| queue.push(request).unwrap());
        assert_eq!(batches.next_up_to(3).now_or_never(), Some(vec![1, 2, 3]));
        assert_eq!(
            batches.next_while(|last| *last < 5).now_or_never(),
            Some(vec![4, 5])
        );
        assert_eq!(batches.next().now_or_never(), Some((6..=20).collect()));
        queue.push(21).unwrap();
        let mut batch = batches
            .next()
            .now_or_never()
            .expect("no wait after a large batch");
        queue.push(22).unwrap();
        batches.drain_into(&mut batch);
        assert_eq!(batch, [21, 22]);
    }

    #[tokio::test]
    async fn a_full_or_closed_queue_rejects_requests() {
        let (queue, batches) = batch_queue(1, "tests");
        let (request, response) = oneshot::channel::<()>();
        assert_eq!(queue.push(request), Ok(()));
        let overloaded = Unavailable::Overloaded { what: "tests" };
        assert_eq!(queue.push(oneshot::channel().0), Err(overloaded));
        drop(batches);
        assert!(response.await.is_err(), "queued requests are dropped");
        assert_eq!(queue.push(oneshot::channel().0), Err(Unavailable::Stopped));
    }
}
