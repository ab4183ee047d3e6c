//! Passes the chunks of a response to the connection as fast as the client reads them.
//!
//! The connection does not poll a response whose client has stopped reading. So a separate task holds the
//! key-value pairs and their reserved share of the memory budget, and drops both when the client is too slow.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::Stream;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::blocking::run_blocking;
use super::budget::Reservation;
use crate::limits::{RESPONSE_BYTES_PER_SECOND_MIN, RESPONSE_IDLE_MAX, RESPONSE_LAG_MAX};

const CHECK_EVERY: Duration = Duration::from_millis(500);

/// The chunks of a response. Ends with an error if the client was too slow.
pub(crate) struct ChunkStream<T> {
    /// `None` follows the last chunk.
    chunks: mpsc::Receiver<Option<T>>,
    is_finished: bool,
}

impl<T: Send + 'static> ChunkStream<T> {
    /// Starts the task that sends `chunks`, each of which comes with its size in bytes.
    pub(super) fn start(
        mut chunks: impl Iterator<Item = (usize, T)> + Send + 'static,
        reservation: Option<Reservation>,
    ) -> Self {
        let (sender, receiver) = mpsc::channel(2);
        tokio::spawn(async move {
            let mut reservation = reservation;
            if deliver(&mut chunks, &mut reservation, sender).await.is_none() {
                // There may be millions of key-value pairs left to free.
                run_blocking(|| drop(chunks));
            }
        });
        Self {
            chunks: receiver,
            is_finished: false,
        }
    }
}

/// Sends all chunks. Returns `None` if the client has disconnected or is too slow.
async fn deliver<T>(
    chunks: &mut impl Iterator<Item = (usize, T)>,
    reservation: &mut Option<Reservation>,
    sender: mpsc::Sender<Option<T>>,
) -> Option<()> {
    // These times add up the waits for the client. A wait that ends late shows a pause of this process.
    let (mut now, mut last_read) = (Duration::ZERO, Duration::ZERO);
    // After `lag_limit`, the client is too slow if other responses wait for memory. Each chunk that it reads
    // postpones `lag_limit` by `bytes / minimum rate` seconds.
    let mut lag_limit = last_read + RESPONSE_LAG_MAX;
    loop {
        let began = Instant::now();
        let slot = timeout(CHECK_EVERY, sender.reserve()).await;
        now += began.elapsed().min(CHECK_EVERY);
        let delays_others = now > lag_limit && reservation.as_ref().is_some_and(Reservation::has_waiters);
        if delays_others || now > last_read + RESPONSE_IDLE_MAX {
            tracing::warn!("cancelled a large response because its client reads too slowly");
            return None;
        }
        let Ok(slot) = slot else {
            continue;
        };
        let (bytes, chunk) = chunks.next().unzip();
        slot.ok()?.send(chunk);
        let Some(bytes) = bytes else {
            return Some(());
        };
        if let Some(reservation) = reservation {
            reservation.release(bytes);
        }
        let earned = Duration::from_secs_f64(bytes as f64 / RESPONSE_BYTES_PER_SECOND_MIN as f64);
        (last_read, lag_limit) = (now, (lag_limit.max(now) + earned).min(now + RESPONSE_LAG_MAX));
    }
}

pub(super) fn client_too_slow() -> Status {
    Status::resource_exhausted("etcdserver: the client reads the response too slowly")
}

impl<T> Stream for ChunkStream<T> {
    type Item = Result<T, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_finished {
            return Poll::Ready(None);
        }
        let chunk = ready!(self.chunks.poll_recv(context));
        self.is_finished = !matches!(chunk, Some(Some(_)));
        Poll::Ready(chunk.ok_or_else(client_too_slow).transpose())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;
    use tokio::time::{advance, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_of_this_process_does_not_count_against_the_client() {
        let chunks = ChunkStream::start((0..100).map(|chunk| (1, chunk)), None);
        sleep(CHECK_EVERY).await;
        advance(2 * RESPONSE_IDLE_MAX).await;
        sleep(CHECK_EVERY).await;
        let received: Vec<_> = chunks.map(Result::unwrap).collect().await;
        assert_eq!(received, Vec::from_iter(0..100));
    }
}
