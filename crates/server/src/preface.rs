//! Detects from the first bytes of a client's connection whether it speaks HTTP/2 or HTTP/1.
//!
//! A silent connection is closed after [`PREFACE_TIMEOUT`], because hyper pings only after the preface.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use quorate_host::Stream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::time::timeout;

use crate::authority::AuthorityRepair;
use crate::limits::PREFACE_TIMEOUT;

/// The first bytes of every HTTP/2 connection (RFC 9113, section 3.4).
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The HTTP version that a client uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.0 or HTTP/1.1.
    Http1,
    /// HTTP/2, which carries gRPC.
    Http2,
}

/// A connection whose protocol is known. Reads start at its first byte.
pub struct DetectedStream {
    stream: Stream,
    /// Replaces invalid `:authority` headers, which `h2` would reject. `None` once it is not needed.
    repair: Option<AuthorityRepair>,
}

/// Detects the protocol. Returns `None` if the client sends something other than HTTP, or nothing in time.
pub async fn detect_protocol(mut stream: Stream) -> Option<(Protocol, DetectedStream)> {
    let (mut first, mut read) = ([0; PREFACE.len()], 0);
    let protocol = async {
        while read < first.len() {
            match stream.read(&mut first[read..]).await.ok()? {
                0 => return None,
                bytes => read += bytes,
            }
            if first[..read] != PREFACE[..read] {
                // An HTTP/1 request begins with its method.
                return first[0].is_ascii_uppercase().then_some(Protocol::Http1);
            }
        }
        Some(Protocol::Http2)
    };
    let Ok(Some(protocol)) = timeout(PREFACE_TIMEOUT, protocol).await else {
        tracing::debug!("closed a connection that does not use HTTP");
        return None;
    };
    stream.unread(&first[..read]);
    let detected = DetectedStream {
        stream,
        repair: (protocol == Protocol::Http2).then(AuthorityRepair::default),
    };
    Some((protocol, detected))
}

impl AsyncRead for DetectedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while !this.stream.has_unread() {
            let before = buffer.filled().len();
            ready!(Pin::new(&mut this.stream).poll_read(cx, buffer))?;
            let Some(repair) = this.repair.as_mut().filter(|_| buffer.filled().len() > before) else {
                return Poll::Ready(Ok(()));
            };
            let mut repaired = Vec::new();
            // `filter` returns false when no further input needs repair.
            if !repair.filter(&buffer.filled()[before..], &mut repaired) {
                this.repair = None;
            }
            this.stream.unread(&repaired);
            buffer.set_filled(before);
        }
        Pin::new(&mut this.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for DetectedStream {
    quorate_host::forward_writes!(stream);
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_protocol_is_detected_and_no_byte_is_lost() {
        let settings = [0_u8, 0, 0, 4, 0, 0, 0, 0, 0];
        let request = [0_u8, 0, 3, 1, 4, 0, 0, 0, 1, 0x83, 0x86, 0x84];
        let http2 = [&PREFACE[..], &settings[..], &request[..], &b"trailing"[..]].concat();
        let cases: Vec<(&[u8], Option<Protocol>)> = vec![
            (PREFACE, Some(Protocol::Http2)),
            (&http2, Some(Protocol::Http2)),
            (b"GET / HTTP/1.0\r\n\r\n", Some(Protocol::Http1)),
            (
                b"POST /v3/kv/put HTTP/1.1\r\nHost: x\r\n\r\n",
                Some(Protocol::Http1),
            ),
            (b"", None),
            (&PREFACE[..10], None),
            (&[0x16, 0x03, 0x01, 0x02, 0x00], None),
            (&[0xff; 4_000], None),
        ];
        for (bytes, want) in cases {
            for chunk_size in [1, 4_096] {
                let (mut client, server) = duplex(chunk_size);
                let write = async move { client.write_all(bytes).await };
                let read = async {
                    let (protocol, mut stream) = detect_protocol(Stream::new(server)).await?;
                    let mut all = Vec::new();
                    stream.read_to_end(&mut all).await.unwrap();
                    assert_eq!(all, bytes);
                    Some(protocol)
                };
                assert_eq!(tokio::join!(write, read).1, want, "{bytes:?}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn silent_connection_times_out() {
        let (_client, server) = duplex(64);
        let started = tokio::time::Instant::now();
        assert!(detect_protocol(Stream::new(server)).await.is_none());
        assert_eq!(started.elapsed(), PREFACE_TIMEOUT);
    }
}
