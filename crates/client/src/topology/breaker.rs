//! Closes a connection from outside, which fails all of its calls and streams.
//!
//! Dropping a channel does not do that: its connection lives for as long as any call or dial is in flight.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_host::{BoxFuture, Listener, Network, Socket, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::deadline::lenient_sleep;

/// Controls one connection. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Breaker(watch::Sender<State>);

#[derive(Debug, Default)]
struct State {
    /// Set once the connection is dialled.
    socket: Option<Socket>,
    heard_at: HeardAt,
    is_closed: bool,
}

type HeardAt = Arc<Mutex<Option<Instant>>>;

fn lock(heard_at: &HeardAt) -> MutexGuard<'_, Option<Instant>> {
    heard_at.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Breaker {
    /// The network through which the connection must be dialled.
    pub(super) fn network(&self, inner: Arc<dyn Network>) -> Arc<dyn Network> {
        let breaker = self.clone();
        Arc::new(BreakableNetwork { breaker, inner })
    }

    pub(super) fn is_dialled(&self) -> bool {
        self.0.borrow().socket.is_some()
    }

    /// When data last arrived.
    pub(super) fn heard_at(&self) -> Option<Instant> {
        *lock(&self.0.borrow().heard_at)
    }

    /// Waits until the connection has made no progress for `period`.
    pub(super) async fn wait_for_stall(&self, period: Duration) {
        let socket = self.0.borrow().socket.clone().unwrap_or_default();
        loop {
            // A network of the caller's has no counters.
            let (heard_at, before) = (self.heard_at(), socket.counters());
            lenient_sleep(period).await;
            if self.heard_at() == heard_at && !socket.counters().shows_progress_since(before) {
                return;
            }
        }
    }

    pub(super) fn close(&self) {
        self.0.send_modify(|state| state.is_closed = true);
    }

    async fn wait_for_break(self) {
        // This cannot fail, because `self` holds the sender.
        let _ = self.0.subscribe().wait_for(|state| state.is_closed).await;
    }
}

fn broken() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the client changed its path")
}

struct BreakableNetwork {
    breaker: Breaker,
    inner: Arc<dyn Network>,
}

impl Network for BreakableNetwork {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.inner.resolve(address)
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let mut breaking = Box::pin(self.breaker.clone().wait_for_break());
            let stream = tokio::select! {
                biased;
                () = &mut breaking => return Err(broken()),
                dialled = self.inner.dial(address) => dialled?,
            };
            let socket = stream.socket();
            self.breaker
                .0
                .send_modify(|state| state.socket = Some(socket.clone()));
            let stream = BreakableStream {
                open: Some((stream, breaking)),
                heard_at: Arc::clone(&self.breaker.0.borrow().heard_at),
            };
            Ok(Stream::new(stream).with_socket(socket))
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        self.inner.listen(address)
    }
}

struct BreakableStream {
    /// The stream and the wait for its break; `None` afterwards.
    open: Option<(Stream, BoxFuture<'static, ()>)>,
    heard_at: HeardAt,
}

impl BreakableStream {
    /// Looks for a break only when the stream is pending, which keeps the check off the path of data.
    fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut Stream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if let Some((stream, breaking)) = &mut self.open {
            if let Poll::Ready(result) = operation(Pin::new(stream), cx) {
                return Poll::Ready(result);
            }
            ready!(breaking.as_mut().poll(cx));
            self.open = None;
        }
        Poll::Ready(Err(broken()))
    }
}

impl AsyncRead for BreakableStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll(cx, |stream, cx| stream.poll_read(cx, buffer)))?;
        *lock(&self.heard_at) = Some(Instant::now());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for BreakableStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll(cx, |stream, cx| stream.poll_write(cx, bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(cx, |stream, cx| stream.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(cx, |stream, cx| stream.poll_shutdown(cx))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll(cx, |stream, cx| stream.poll_write_vectored(cx, buffers))
    }

    fn is_write_vectored(&self) -> bool {
        self.open
            .as_ref()
            .is_some_and(|(stream, _)| stream.is_write_vectored())
    }
}
