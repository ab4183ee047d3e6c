//! Dialing and listening, behind a trait so that a simulated network can stand in for TCP.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, RawFd};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream, lookup_host};

use crate::certificate::CertificateName;
use crate::first_to_end::TcpFirstToEnd;
use crate::socket::Socket;

/// A boxed future, as object-safe traits need it.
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

    /// Listens on `host:port`; port 0 takes a free one.
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>>;

    /// A variant of this network for the connections from which peers learn that this process is alive. When
    /// the process dies, they close before all others. `None` if this network has no such variant.
    fn first_to_end(&self) -> Option<Arc<dyn Network>> {
        None
    }
}

/// A connection. Written data may be buffered until it is flushed.
pub struct Stream {
    /// Declared before `io`, so that [`Socket`]s expire before the descriptor is closed.
    _descriptor: Option<Arc<RawFd>>,
    io: Box<dyn Io>,
    socket: Socket,
    remote: Option<SocketAddr>,
    certificate_name: Option<CertificateName>,
    /// See [`AsyncWrite::is_write_vectored`] below.
    was_vectored_queried: AtomicBool,
}

impl Stream {
    /// Wraps a transport's own connection.
    pub fn new(io: impl Io) -> Self {
        Self {
            _descriptor: None,
            io: Box::new(io),
            socket: Socket::default(),
            remote: None,
            certificate_name: None,
            was_vectored_queried: AtomicBool::new(false),
        }
    }

    fn tcp(stream: TcpStream) -> Self {
        let descriptor = Arc::new(stream.as_raw_fd());
        Self {
            socket: Socket::of(&descriptor),
            _descriptor: Some(descriptor),
            ..Self::new(stream)
        }
    }

    /// Records the socket of the stream that this one wraps.
    #[must_use]
    pub fn over(self, socket: Socket) -> Self {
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

    /// Records where the TLS handshake of an accepted connection puts the client's name.
    #[must_use]
    pub fn with_certificate_name(mut self, name: CertificateName) -> Self {
        self.certificate_name = Some(name);
        self
    }

    /// The client's name on a connection that was accepted with TLS.
    #[must_use]
    pub fn certificate_name(&self) -> Option<CertificateName> {
        self.certificate_name.clone()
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
        Pin::new(&mut *self.io).poll_read(cx, buffer)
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

/// A bound address.
pub struct Listener(Box<dyn Listen>);

impl Listener {
    /// Wraps a transport's own listener.
    pub fn new(listener: impl Listen) -> Self {
        Self(Box::new(listener))
    }

    /// Waits for the next connection. Cancel-safe.
    ///
    /// # Errors
    /// The transport's error. The listener stays usable.
    pub async fn accept(&mut self) -> io::Result<Stream> {
        self.0.accept().await
    }

    /// The address that peers can dial, `host:port`.
    ///
    /// # Errors
    /// The transport's error.
    pub fn local_address(&self) -> io::Result<String> {
        self.0.local_address()
    }
}

/// Real TCP, without Nagle's delay: every message here is small and urgent.
#[derive(Debug, Clone, Copy, Default)]
pub struct Tcp;

impl Network for Tcp {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move { Ok(lookup_host(address).await?.collect()) })
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(Stream::tcp(stream))
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        Box::pin(async move { Ok(Listener::new(TcpListener::bind(address).await?)) })
    }

    fn first_to_end(&self) -> Option<Arc<dyn Network>> {
        Some(Arc::new(TcpFirstToEnd))
    }
}

/// HTTP/1 has no pings, so only TCP keepalive ends the idle watch of a client whose host is gone.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(120);
/// A client that stops reading would otherwise hold a large response, and its share of the memory budget, for
/// ever.
#[cfg(target_os = "linux")]
const UNREAD_MAX: Duration = Duration::from_secs(60);

impl Listen for TcpListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            let (stream, remote) = TcpListener::accept(self).await?;
            stream.set_nodelay(true)?;
            SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_AFTER))?;
            #[cfg(target_os = "linux")]
            SockRef::from(&stream).set_tcp_user_timeout(Some(UNREAD_MAX))?;
            Ok(Stream::tcp(stream).coming_from(remote))
        })
    }

    fn local_address(&self) -> io::Result<String> {
        Ok(self.local_addr()?.to_string())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn bytes_go_both_ways_and_a_closed_listener_refuses() {
        assert_round_trip(&Tcp).await;
        assert_round_trip(&*Tcp.first_to_end().expect("it has one")).await;
    }

    #[tokio::test]
    async fn is_write_vectored_is_false_only_on_the_first_call() {
        let mut listener = Tcp.listen("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_address().expect("an address");
        let (dialed, accepted) = tokio::join!(Tcp.dial(&address), listener.accept());
        for stream in [dialed.expect("dialed"), accepted.expect("accepted")] {
            let results = [(); 3].map(|()| stream.is_write_vectored());
            assert_eq!(results, [false, true, true]);
        }
    }

    async fn assert_round_trip(tcp: &dyn Network) {
        let mut listener = tcp.listen("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_address().expect("an address");
        let (dialed, accepted) = tokio::join!(tcp.dial(&address), listener.accept());
        let (mut dialed, mut accepted) = (dialed.expect("dialed"), accepted.expect("accepted"));
        dialed.write_all(b"ping").await.expect("written");
        let mut four = [0; 4];
        accepted.read_exact(&mut four).await.expect("read");
        assert_eq!(&four, b"ping");

        drop(listener);
        let refused = tcp.dial(&address).await.map(|_| ()).expect_err("nothing listens");
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    }
}
