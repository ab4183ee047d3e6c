//! Finishes each read of the log for a follower, even if that follower accepts no more bytes.
//!
//! openraft reads the log inside its stream of append requests. After it has closed a stream, its next purge
//! waits for that stream's read, and all later commands wait for the purge. HTTP/2 stops polling a stream whose
//! window is full, possibly in the middle of a read. One stalled follower could then stop its former leader.

use std::pin::pin;

use futures_util::{Stream, StreamExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Polls `requests` on a task of its own, at most two requests ahead of the returned stream.
pub(crate) fn read_ahead<T: Send + 'static>(
    requests: impl Stream<Item = T> + Send + 'static,
) -> ReceiverStream<T> {
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        let mut requests = pin!(requests);
        loop {
            let next = tokio::select! {
                biased;
                () = sender.closed() => None,
                next = requests.next() => next,
            };
            let Some(request) = next else { return };
            if sender.send(request).await.is_err() {
                return;
            }
        }
    });
    ReceiverStream::new(receiver)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use futures_util::{FutureExt, stream};
    use tokio::sync::Mutex;
    use tokio::time::sleep;

    use super::*;

    const READ_TIME: Duration = Duration::from_millis(10);

    /// Like openraft's stream, this one holds the log's lock during each read. The log counts the reads.
    fn slow_reads(log: &Arc<Mutex<u32>>) -> impl Stream<Item = u32> + use<> {
        stream::repeat(Arc::clone(log)).then(|log| async move {
            let mut reads = log.lock().await;
            sleep(READ_TIME).await;
            *reads += 1;
            *reads
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_consumer_leaves_the_log_unlocked_and_loses_no_request() {
        let log = Arc::default();
        let mut requests = read_ahead(slow_reads(&log));
        assert_eq!(requests.next().now_or_never(), None);
        sleep(READ_TIME * 100).await;
        assert_eq!(*log.try_lock().expect("no read is in progress"), 2);
        assert_eq!(requests.take(4).collect::<Vec<_>>().await, [1, 2, 3, 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn dropping_the_consumer_drops_the_requests() {
        for after in [READ_TIME / 2, READ_TIME * 100] {
            let log = Arc::default();
            let requests = read_ahead(slow_reads(&log));
            sleep(after).await;
            drop(requests);
            sleep(READ_TIME / 10).await;
            assert_eq!(Arc::strong_count(&log), 1, "after {after:?}");
        }
    }
}
