//! Counts the bytes on the gRPC connections between replicas, without TLS' overhead.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use prometheus_client::metrics::counter::Counter;
use quorate_host::{BoxFuture, Listen, Listener, Network, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Clones share their counters.
#[derive(Debug, Clone, Default)]
pub(crate) struct PeerTraffic {
    pub(crate) sent: Counter,
    pub(crate) received: Counter,
}

impl PeerTraffic {
    pub(crate) fn wrap_network(&self, network: Arc<dyn Network>) -> Arc<dyn Network> {
        Arc::new(self.counted(network))
    }

    pub(crate) fn wrap_listener(&self, listener: Listener) -> Listener {
        Listener::new(self.counted(listener))
    }

    fn wrap_stream(&self, stream: Stream) -> Stream {
        let (socket, remote) = (stream.socket(), stream.remote());
        let wrapped = Stream::new(self.counted(stream)).with_socket(socket);
        match remote {
            Some(remote) => wrapped.coming_from(remote),
            None => wrapped,
        }
    }

    fn counted<T>(&self, inner: T) -> Counted<T> {
        let traffic = self.clone();
        Counted { inner, traffic }
    }

    fn count_sent(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = &written {
            self.sent.inc_by(*bytes as u64);
        }
        written
    }
}

struct Counted<T> {
    inner: T,
    traffic: PeerTraffic,
}

impl Network for Counted<Arc<dyn Network>> {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.inner.resolve(address)
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let stream = self.inner.dial(address).await?;
            Ok(self.traffic.wrap_stream(stream))
        })
    }

    fn dial_place<'a>(&'a self, address: SocketAddr, name: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let stream = self.inner.dial_place(address, name).await?;
            Ok(self.traffic.wrap_stream(stream))
        })
    }

    fn knock(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<()>> {
        self.inner.knock(address)
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        self.inner.listen(address)
    }
}

impl Listen for Counted<Listener> {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            let stream = self.inner.accept().await?;
            Ok(self.traffic.wrap_stream(stream))
        })
    }

    fn local_address(&self) -> io::Result<String> {
        self.inner.local_address()
    }
}

impl AsyncRead for Counted<Stream> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.inner).poll_read(cx, buffer);
        self.traffic
            .received
            .inc_by((buffer.filled().len() - before) as u64);
        read
    }
}

impl AsyncWrite for Counted<Stream> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(cx, bytes);
        self.traffic.count_sent(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write_vectored(cx, buffers);
        self.traffic.count_sent(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }
}
