//! Dialing and listening, behind a trait so that a simulated network can stand in for TCP.

use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd, RawFd};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::certificate::Handshake;
use crate::socket::Socket;

/// A boxed future, the return type of async methods in object-safe traits.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A bidirectional byte stream.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// A network: real TCP, or a simulated one.
///
/// Errors keep their [`io::ErrorKind`]: `ConnectionRefused` is evidence that nothing listens, a timeout is
/// not.
pub trait Network: Send + Sync + 'static {
    /// Resolves `host:port`. The result is never cached, because a name may move to another address.
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>>;

    /// Opens a connection to `host:port`. The name is resolved again at each call.
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>>;

    /// Opens a connection to one of the addresses that `name`, a `host:port`, resolved to. A network that
    /// authenticates the server verifies it against `name`.
    fn dial_place<'a>(&'a self, address: SocketAddr, name: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        let _ = name;
        Box::pin(async move { self.dial(&address.to_string()).await })
    }

    /// Checks only whether anything listens at `address`. Success and refusal both take one round trip.
    fn knock(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move { self.dial(&address.to_string()).await.map(drop) })
    }

    /// Listens on `host:port`; port 0 selects a free port.
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>>;

    /// A variant of this network for the connections from which peers learn that this process is alive. When
    /// the process dies, these connections close before all its others, so peers notice the crash sooner.
    /// `None` if this network has no such variant.
    fn first_to_end(&self) -> Option<Arc<dyn Network>> {
        None
    }
}

/// A connection. Written data may be buffered until it is flushed.
pub struct Stream {
    /// Declared before `io`, so that [`Socket`]s expire before the descriptor is closed.
    _descriptor: Option<Arc<RawFd>>,
    io: Box<dyn Io>,
    /// Bytes that the next reads return before any from `io`.
    unread: Vec<u8>,
    socket: Socket,
    remote: Option<SocketAddr>,
    local_ip: Option<IpAddr>,
    handshake: Option<Handshake>,
    /// Whether `is_write_vectored` has been called; that method explains why it matters.
    was_vectored_queried: AtomicBool,
}

impl Stream {
    /// Wraps a transport's own connection.
    pub fn new(io: impl Io) -> Self {
        Self {
            _descriptor: None,
            io: Box::new(io),
            unread: Vec::new(),
            socket: Socket::default(),
            remote: None,
            local_ip: None,
            handshake: None,
            was_vectored_queried: AtomicBool::new(false),
        }
    }

    pub(crate) fn tcp(stream: TcpStream) -> Self {
        let descriptor = Arc::new(stream.as_raw_fd());
        Self {
            socket: Socket::of(&descriptor),
            _descriptor: Some(descriptor),
            ..Self::new(stream)
        }
    }

    /// Puts back bytes that were read from this stream, so that the next reads return them again.
    pub fn unread(&mut self, bytes: &[u8]) {
        self.unread = [bytes, &self.unread].concat();
    }

    /// Whether bytes that were put back have yet to be read.
    #[must_use]
    pub fn has_unread(&self) -> bool {
        !self.unread.is_empty()
    }

    /// Sets the TCP socket of a stream that wraps another one, such as a TLS stream.
    #[must_use]
    pub fn with_socket(self, socket: Socket) -> Self {
        Self { socket, ..self }
    }

    /// The TCP socket below this stream.
    #[must_use]
    pub fn socket(&self) -> Socket {
        self.socket.clone()
    }

    /// Records the remote address of an accepted connection.
    #[must_use]
    pub fn coming_from(self, mut remote: SocketAddr) -> Self {
        // A dual-stack listener reports IPv4 clients as `::ffff:a.b.c.d`.
        remote.set_ip(remote.ip().to_canonical());
        Self {
            remote: Some(remote),
            ..self
        }
    }

    /// Records the address of this host at which the connection has arrived.
    #[must_use]
    pub(crate) fn arriving_at(self, local: IpAddr) -> Self {
        let local_ip = Some(local.to_canonical());
        Self { local_ip, ..self }
    }

    /// The address of this host at which an accepted connection has arrived, if the transport knows it.
    #[must_use]
    pub fn local_ip(&self) -> Option<IpAddr> {
        self.local_ip
    }

    /// Attaches the cell in which the TLS handshake will store its result.
    #[must_use]
    pub fn with_handshake(mut self, handshake: Handshake) -> Self {
        self.handshake = Some(handshake);
        self
    }

    /// That cell, on a connection of a listener that accepts TLS.
    #[must_use]
    pub fn handshake(&self) -> Option<Handshake> {
        self.handshake.clone()
    }

    /// The remote address of an accepted connection, if the transport knows it.
    #[must_use]
    pub fn remote(&self) -> Option<SocketAddr> {
        self.remote
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            return Pin::new(&mut *self.io).poll_read(cx, buffer);
        }
        let count = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread[..count]);
        self.unread = self.unread[count..].to_vec();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.io).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.io).poll_write_vectored(cx, buffers)
    }

    /// Returns false on the first call, and the transport's value afterwards.
    ///
    /// h2 calls this once per connection to decide which payloads it copies into a shared buffer: those below
    /// 256 bytes if true, and below 1,024 if false. With true, each small response to many concurrent clients
    /// took its own system call. Later calls return the real value, so an uncopied payload is still written
    /// in one system call with its frame header.
    fn is_write_vectored(&self) -> bool {
        self.was_vectored_queried.swap(true, Ordering::Relaxed) && self.io.is_write_vectored()
    }
}

/// A transport's listener, which accepts connections at one address.
pub trait Listen: Send + 'static {
    /// Waits for the next connection. Cancel-safe: a dropped call loses no connection.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>>;

    /// The address that peers can dial, `host:port`.
    fn local_address(&self) -> io::Result<String>;
}

/// A listener of any transport, bound to one address.
pub struct Listener(Box<dyn Listen>);

impl Listener {
    /// Wraps a transport's own listener.
    pub fn new(listener: impl Listen) -> Self {
        Self(Box::new(listener))
    }

    /// Waits for the next connection. Cancel-safe. The listener stays usable after an error.
    pub async fn accept(&mut self) -> io::Result<Stream> {
        self.0.accept().await
    }

    /// The address that peers can dial, `host:port`.
    pub fn local_address(&self) -> io::Result<String> {
        self.0.local_address()
    }
}
