//! Distinguishes a dead HTTP/2 peer from one on a slow link.
//!
//! hyper sends the pings, but its timeout ends a connection whose ping or pong merely waits behind other
//! data. So that timeout is set to [`PING_TIMEOUT_OFF`], and [`KeepaliveStream`] detects dead peers.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep, timeout};

use crate::connection::Connection;
use crate::socket::{Socket, TcpCounters};

/// A timeout that in practice never fires, but is small enough not to overflow the clock.
pub const PING_TIMEOUT_OFF: Duration = Duration::from_secs(365 * 86_400);
/// Traffic up to this rate is not progress, because pings and periodic status messages alone can cause it.
const BYTES_PER_SECOND_MIN: f64 = 1_024.0;

/// A connection that fails with [`io::ErrorKind::TimedOut`] once a ping is due and no data is transferred for
/// the ping timeout.
pub struct KeepaliveStream<S> {
    stream: S,
    socket: Socket,
    ping_after: Duration,
    ping_timeout: Box<dyn Fn() -> Duration + Send>,
    traffic: Option<TrafficCounter>,
    connection: Option<Connection>,
    state: State,
    timer: Pin<Box<Sleep>>,
}

#[derive(Clone, Copy)]
enum State {
    /// Nothing times out before the first read.
    Opening,
    LastRead(Instant),
    /// `waited` adds up the timer's steps, so that a pause of this process does not count against the peer.
    Pinged {
        waited: Duration,
        counters: TcpCounters, // At the last check.
    },
    TimedOut,
}

impl<S> KeepaliveStream<S> {
    /// `ping_after` must be hyper's keepalive interval. `ping_timeout` may change while the connection lives.
    pub fn new(
        stream: S,
        socket: Socket,
        ping_after: Duration,
        ping_timeout: impl Fn() -> Duration + Send + 'static,
    ) -> Self {
        Self {
            stream,
            socket,
            ping_after,
            ping_timeout: Box::new(ping_timeout),
            traffic: None,
            connection: None,
            state: State::LastRead(Instant::now()),
            timer: Box::pin(sleep(ping_after)),
        }
    }

    /// Keeps [`Connection::read_count`] up to date.
    #[must_use]
    pub fn counting_reads(mut self, connection: Connection) -> Self {
        self.connection = Some(connection);
        self
    }

    /// Leaves the wait for the peer's first byte to the caller's timeout, because a handshake may be slow.
    pub(crate) fn starting_at_first_read(mut self) -> Self {
        self.state = State::Opening;
        self
    }

    pub(crate) fn with_traffic(mut self, traffic: TrafficCounter) -> Self {
        self.traffic = Some(traffic);
        self
    }

    fn count(&self, bytes: usize) {
        if let Some(traffic) = &self.traffic {
            traffic.0.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }

    /// Returns `polled`, or a timeout error if `polled` is pending and the peer is considered dead.
    fn or_timeout<T>(&mut self, cx: &mut Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            return polled;
        }
        while !matches!(self.state, State::TimedOut) {
            ready!(self.timer.as_mut().poll(cx));
            self.check();
        }
        Poll::Ready(Err(io::Error::new(
            io::ErrorKind::TimedOut,
            "no response to a ping",
        )))
    }

    /// Advances the state, and sets the timer for the next check.
    fn check(&mut self) {
        let now = Instant::now();
        let (waited, counters) = match self.state {
            State::Opening => {
                self.timer.as_mut().reset(now + self.ping_after);
                return;
            }
            State::LastRead(at) if now < at + self.ping_after => {
                self.timer.as_mut().reset(at + self.ping_after);
                return;
            }
            State::LastRead(_) => (Duration::ZERO, self.socket.counters()),
            State::Pinged { waited, counters } => match self.socket.counters() {
                later if later.shows_progress_since(counters) => (Duration::ZERO, later),
                later => (waited, later),
            },
            State::TimedOut => return,
        };
        // Add time for a retransmission: on a congested link, one lost segment blocks all later data.
        let ping_timeout = (self.ping_timeout)() + counters.retransmission_timeout * 2;
        if waited >= ping_timeout {
            self.state = State::TimedOut;
            return;
        }
        // Limit the step to `ping_after`, so that the timer also fires in time for the next ping.
        let step = (ping_timeout - waited).min(self.ping_after);
        let waited = waited + step;
        self.state = State::Pinged { waited, counters };
        self.timer.as_mut().reset(now + step);
    }

    fn on_write(&mut self, cx: &mut Context<'_>, polled: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = polled {
            self.count(bytes);
        }
        self.or_timeout(cx, polled)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for KeepaliveStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if buffer.filled().len() > before {
            self.state = State::LastRead(Instant::now());
            self.count(buffer.filled().len() - before);
            if let Some(connection) = &self.connection {
                connection.count_read();
            }
        }
        self.or_timeout(cx, polled)
    }
}

// Writes can time out too, because h2 stops reading while it cannot write a ping.
impl<S: AsyncWrite + Unpin> AsyncWrite for KeepaliveStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.on_write(cx, polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(cx);
        self.or_timeout(cx, polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.or_timeout(cx, polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, buffers);
        self.on_write(cx, polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

/// The bytes that a channel has read and written. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct TrafficCounter(Arc<AtomicU64>);

impl TrafficCounter {
    /// Waits for a message on the channel. Returns `None` after a `period` in which the channel's traffic did
    /// not exceed `BYTES_PER_SECOND_MIN`.
    pub async fn unless_stalled<T>(&self, period: Duration, message: impl Future<Output = T>) -> Option<T> {
        // Wait in several steps, so that a pause of this process uses up only one step.
        const STEPS: u32 = 2;
        let mut message = pin!(message);
        loop {
            let before = self.0.load(Ordering::Relaxed);
            for _ in 0..STEPS {
                if let Ok(message) = timeout(period / STEPS, &mut message).await {
                    return Some(message);
                }
            }
            let bytes = self.0.load(Ordering::Relaxed) - before;
            if bytes as f64 <= period.as_secs_f64() * BYTES_PER_SECOND_MIN {
                return None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn connected_pair() -> (KeepaliveStream<DuplexStream>, DuplexStream) {
        let (local, peer) = duplex(64);
        (
            KeepaliveStream::new(local, Socket::default(), 2 * SECOND, || 5 * SECOND),
            peer,
        )
    }

    #[tokio::test(start_paused = true)]
    async fn the_timeout_is_counted_from_the_last_byte_read() {
        let (mut local, mut peer) = connected_pair();
        let began = Instant::now();
        let send = async {
            for _ in 0..10 {
                sleep(6 * SECOND).await;
                peer.write_all(b"x").await.unwrap();
            }
        };
        let mut all = Vec::new();
        let (read, ()) = tokio::join!(local.read_to_end(&mut all), send);
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!((all.len(), began.elapsed()), (10, 67 * SECOND));
    }

    #[tokio::test(start_paused = true)]
    async fn a_blocked_write_times_out() {
        let (mut local, _peer) = connected_pair();
        let began = Instant::now();
        let error = local.write_all(&[0; 128]).await.unwrap_err();
        assert_eq!(
            (error.kind(), began.elapsed()),
            (io::ErrorKind::TimedOut, 7 * SECOND)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_of_this_process_does_not_count_against_the_peer() {
        let (mut local, _peer) = connected_pair();
        tokio::time::advance(600 * SECOND).await;
        let resumed = Instant::now();
        local.read_u8().await.unwrap_err();
        assert_eq!(resumed.elapsed(), 5 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn data_extends_the_wait_for_a_message_but_ping_traffic_does_not() {
        for (bytes_per_second, want) in [(8_000, Some(())), (100, None)] {
            let traffic = TrafficCounter::default();
            let message = async {
                for _ in 0..60 {
                    sleep(SECOND).await;
                    traffic.0.fetch_add(bytes_per_second, Ordering::Relaxed);
                }
            };
            assert_eq!(traffic.unless_stalled(10 * SECOND, message).await, want);
        }
    }
}
