//! Explains why an outgoing connection failed.
//!
//! If a TLS server responds to a plaintext HTTP/2 client, the read fails with an error that says so. HTTP/2
//! cannot be mistaken for a TLS alert, because the first byte of a server's SETTINGS frame is the high byte
//! of a length, which is zero.
//!
//! Every read error is also recorded in a [`LastReadError`]. hyper discards an error that occurs before the
//! first request is sent, and fails that request with only "connection closed".

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::network::Stream;

/// The first byte of the alert with which a TLS server responds to plaintext.
const TLS_ALERT: u8 = 0x15;

/// The last read error of a channel's connections, for use in error messages.
#[derive(Debug, Clone, Default)]
pub struct LastReadError(Arc<Mutex<Option<String>>>);

impl LastReadError {
    /// Appends the recorded error to the `message` of a failed call, unless the message already contains it.
    #[must_use]
    pub fn explain(&self, message: String) -> String {
        match &*self.0.lock() {
            Some(cause) if !message.contains(cause.as_str()) => format!("{message}: {cause}"),
            Some(_) | None => message,
        }
    }

    fn record(&self, error: &io::Error) {
        *self.0.lock() = Some(error.to_string());
    }
}

/// An outgoing connection that detects a TLS server and records read errors.
pub(crate) struct DiagnosticStream {
    stream: Stream,
    has_read: bool,
    last_error: LastReadError,
}

impl DiagnosticStream {
    pub(crate) fn new(stream: Stream, last_error: LastReadError) -> Self {
        Self {
            stream,
            has_read: false,
            last_error,
        }
    }

    fn poll_read_checked(&mut self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        if let Some(first) = buffer.filled().get(before)
            && !std::mem::replace(&mut self.has_read, true)
            && *first == TLS_ALERT
        {
            buffer.set_filled(before);
            let message = "the server uses TLS but this client does not; give the CA certificate that signed the \
                 server's certificate";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, message)));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for DiagnosticStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let result = ready!(self.poll_read_checked(cx, buffer));
        Poll::Ready(result.inspect_err(|error| self.last_error.record(error)))
    }
}

impl AsyncWrite for DiagnosticStream {
    forward_writes!(stream);
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn a_tls_alert_becomes_an_error_and_other_data_passes_through() {
        let cases: &[(&str, &[&[u8]], Option<&[u8]>)] = &[
            ("no data", &[], Some(b"")),
            (
                "an HTTP/2 SETTINGS frame",
                &[&[0, 0, 18, 4, 0, 0, 0, 0, 0]],
                Some(&[0, 0, 18, 4, 0, 0, 0, 0, 0]),
            ),
            ("a TLS alert", &[&[0x15, 3, 3, 0, 2, 2, 10]], None),
            ("a split TLS alert", &[&[0x15], &[3, 3, 0, 2, 2, 10]], None),
            (
                "the alert byte after other data",
                &[b"\0", &[0x15, 3]],
                Some(&[0, 0x15, 3]),
            ),
        ];
        for (case, chunks, want) in cases {
            let (client, mut server) = duplex(64);
            let last_error = LastReadError::default();
            let mut client = DiagnosticStream::new(Stream::new(client), last_error.clone());
            let reading = async {
                let mut all = Vec::new();
                client.read_to_end(&mut all).await.map(|_| all)
            };
            let writing = async {
                for chunk in *chunks {
                    // The reader may have given up.
                    let _ = server.write_all(chunk).await;
                    tokio::task::yield_now().await;
                }
                drop(server);
            };
            let (read, ()) = tokio::join!(reading, writing);
            assert_eq!(read.ok().as_deref(), *want, "{case}");
            let explained = last_error.explain("closed".to_owned());
            let cause = "closed: the server uses TLS but this client does not";
            assert_eq!(
                explained.starts_with(cause),
                want.is_none(),
                "{case}: {explained}"
            );
            assert_eq!(
                last_error.explain(explained.clone()),
                explained,
                "{case}: the cause is appended only once"
            );
        }
    }
}
