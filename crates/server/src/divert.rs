//! Hands the connections that ask for a tunnel to the [`Relay`].
//!
//! This happens below TLS, because gRPC's libraries send `CONNECT` only in the clear. The layers above see such a
//! connection close before its first byte, so a port with TLS never serves plaintext.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use quorate_host::{BoxFuture, Listen, Listener, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, empty};

use crate::relay::Relay;

/// Wraps a listener of the client port. `requires_tls` says whether the caller adds TLS to the result.
#[must_use]
pub fn divert_tunnels(inner: Listener, relay: &Relay, requires_tls: bool) -> Listener {
    Listener::new(DivertingListener {
        inner,
        relay: relay.clone(),
        requires_tls,
    })
}

struct DivertingListener {
    inner: Listener,
    relay: Relay,
    requires_tls: bool,
}

impl Listen for DivertingListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            let stream = self.inner.accept().await?;
            let (from, socket, name) = (stream.remote(), stream.socket(), stream.certificate_name());
            let mut accepted = Stream::new(DivertibleStream {
                stream,
                relay: Some(self.relay.clone()),
                requires_tls: self.requires_tls,
            });
            if let Some(from) = from {
                accepted = accepted.coming_from(from);
            }
            if let Some(name) = name {
                accepted = accepted.with_certificate_name(name);
            }
            Ok(accepted.with_socket(socket))
        })
    }

    fn local_address(&self) -> io::Result<String> {
        self.inner.local_address()
    }
}

/// Decides at the first read, so that a silent client does not delay the next `accept`.
struct DivertibleStream {
    stream: Stream,
    /// `None` after the first byte.
    relay: Option<Relay>,
    requires_tls: bool,
}

impl AsyncRead for DivertibleStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        // Of all that the port serves, only CONNECT begins with this letter.
        if let Some(&first) = buffer.filled().get(before)
            && let Some(relay) = self.relay.take()
            && first == b'C'
        {
            let mut client = std::mem::replace(&mut self.stream, Stream::new(empty()));
            client.unread(&buffer.filled()[before..]);
            buffer.set_filled(before);
            relay.spawn(client, self.requires_tls);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for DivertibleStream {
    quorate_host::forward_writes!(stream);
}
