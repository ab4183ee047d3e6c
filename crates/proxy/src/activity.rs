//! Observes whether bytes move on a connection.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_host::{Socket, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(25);

#[derive(Default)]
pub(crate) struct Activity {
    socket: Socket,
    bytes_read: AtomicU64,
    has_written_since_read: AtomicBool,
    written: Notify,
}

impl Activity {
    pub(crate) fn observe(stream: Stream) -> (ObservedStream, Arc<Self>) {
        let activity = Arc::new(Self {
            socket: stream.socket(),
            ..Self::default()
        });
        (ObservedStream(stream, Arc::clone(&activity)), activity)
    }

    pub(crate) fn bytes_read(&self) -> u64 {
        self.bytes_read.load(Ordering::Relaxed)
    }

    /// The longest round trip that TCP expects. It grows with congestion, but not with a slow replica.
    pub(crate) fn round_trip_max(&self) -> Duration {
        self.socket.counters().retransmission_timeout
    }

    /// Waits until the last transfer is a write.
    pub(crate) async fn expects_response(&self) {
        while !self.has_written_since_read.load(Ordering::Relaxed) {
            self.written.notified().await;
        }
    }

    /// Waits until the replica sends something, or its host acknowledges part of a large request.
    pub(crate) async fn progress(&self) {
        let (bytes_read, counters) = (self.bytes_read(), self.socket.counters());
        while self.bytes_read() == bytes_read && !self.socket.counters().shows_progress_since(counters) {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn on_write(&self) {
        if !self.has_written_since_read.swap(true, Ordering::Relaxed) {
            self.written.notify_one();
        }
    }
}

pub(crate) struct ObservedStream(Stream, Arc<Activity>);

impl AsyncRead for ObservedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.0).poll_read(cx, buffer);
        if let bytes @ 1.. = buffer.filled().len() - before {
            self.1.bytes_read.fetch_add(bytes as u64, Ordering::Relaxed);
            self.1.has_written_since_read.store(false, Ordering::Relaxed);
        }
        polled
    }
}

impl AsyncWrite for ObservedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.1.on_write();
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.1.on_write();
        Pin::new(&mut self.0).poll_write_vectored(cx, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
