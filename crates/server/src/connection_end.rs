//! Classifies how a client's connection ended: closed by the client, timed out, or closed by the server.
//! A close by the server, at shutdown or after an error, takes precedence over the other two.

use std::error::Error as _;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, ready};

use quorate_host::EndReason;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The first terminal event on the transport.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TransportEnd {
    /// End of file, or a reset.
    Disconnected = 1,
    /// The network reported the client unreachable, or the client did not respond to a ping.
    Unreachable = 2,
}

/// Holds the first [`TransportEnd`] that an [`EndRecordingStream`] encounters.
#[derive(Debug, Clone, Default)]
pub(crate) struct EndRecorder(Arc<AtomicU8>);

impl EndRecorder {
    pub(crate) fn end(&self) -> Option<TransportEnd> {
        match self.0.load(Ordering::Relaxed) {
            1 => Some(TransportEnd::Disconnected),
            2 => Some(TransportEnd::Unreachable),
            _ => None,
        }
    }

    fn record(&self, end: TransportEnd) {
        let _ = self
            .0
            .compare_exchange(0, end as u8, Ordering::Relaxed, Ordering::Relaxed);
    }

    fn record_error(&self, error: &io::Error) {
        use io::ErrorKind as Kind;
        match error.kind() {
            Kind::UnexpectedEof | Kind::ConnectionReset | Kind::ConnectionAborted | Kind::BrokenPipe => {
                self.record(TransportEnd::Disconnected);
            }
            Kind::TimedOut | Kind::HostUnreachable | Kind::NetworkUnreachable | Kind::NetworkDown => {
                self.record(TransportEnd::Unreachable);
            }
            _ => {}
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServeOutcome {
    Clean,
    IoError,
    ProtocolError,
}

impl From<&Result<(), hyper::Error>> for ServeOutcome {
    fn from(served: &Result<(), hyper::Error>) -> Self {
        match served {
            Ok(()) => Self::Clean,
            Err(error) if error.source().is_some_and(|source| source.is::<io::Error>()) => Self::IoError,
            Err(_) => Self::ProtocolError,
        }
    }
}

pub(crate) fn classify(end: Option<TransportEnd>, served: ServeOutcome, is_shutting_down: bool) -> EndReason {
    match (is_shutting_down, served, end) {
        (true, ..) | (_, ServeOutcome::ProtocolError, _) => EndReason::ClosedByServer,
        (.., Some(TransportEnd::Unreachable)) => EndReason::TimedOut,
        (.., Some(TransportEnd::Disconnected)) => EndReason::ClosedByClient,
        // The client shut the connection down gracefully.
        (_, ServeOutcome::Clean, None) => EndReason::ClosedByClient,
        (_, ServeOutcome::IoError, None) => EndReason::ClosedByServer,
    }
}

pub(crate) struct EndRecordingStream<S> {
    stream: S,
    recorder: EndRecorder,
}

impl<S> EndRecordingStream<S> {
    pub(crate) fn new(stream: S) -> (Self, EndRecorder) {
        let recorder = EndRecorder::default();
        let recording = Self {
            stream,
            recorder: recorder.clone(),
        };
        (recording, recorder)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for EndRecordingStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (before, has_capacity) = (buffer.filled().len(), buffer.remaining() > 0);
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buffer));
        match &read {
            Ok(()) if has_capacity && buffer.filled().len() == before => {
                self.recorder.record(TransportEnd::Disconnected)
            }
            Ok(()) => {}
            Err(error) => self.recorder.record_error(error),
        }
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin> EndRecordingStream<S> {
    fn record_if_error<T>(&self, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if let Poll::Ready(Err(error)) = &polled {
            self.recorder.record_error(error);
        }
        polled
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for EndRecordingStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.record_if_error(polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(cx);
        self.record_if_error(polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.record_if_error(polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, buffers);
        self.record_if_error(polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[test]
    fn connection_ends_are_classified() {
        use EndReason::{ClosedByClient, ClosedByServer, TimedOut};
        use ServeOutcome::{Clean, IoError, ProtocolError};
        let (eof, timeout) = (Some(TransportEnd::Disconnected), Some(TransportEnd::Unreachable));
        let cases = [
            ("closed by the client", eof, Clean, false, ClosedByClient),
            ("reset by the client", eof, IoError, false, ClosedByClient),
            ("graceful close", None, Clean, false, ClosedByClient),
            ("unreachable", timeout, IoError, false, TimedOut),
            ("protocol error", None, ProtocolError, false, ClosedByServer),
            (
                "protocol error and EOF",
                eof,
                ProtocolError,
                false,
                ClosedByServer,
            ),
            ("server-side failure", None, IoError, false, ClosedByServer),
            ("shutting down", eof, Clean, true, ClosedByServer),
            ("shutdown and timeout", timeout, IoError, true, ClosedByServer),
        ];
        for (name, end, served, is_shutting_down, want) in cases {
            assert_eq!(classify(end, served, is_shutting_down), want, "{name}");
        }
    }

    #[tokio::test]
    async fn end_of_file_is_recorded_and_other_reads_are_not() {
        let (server, mut client) = duplex(64);
        let (mut server, recorder) = EndRecordingStream::new(server);
        client.write_all(b"bytes").await.expect("written");
        let mut bytes = [0; 5];
        server.read_exact(&mut bytes).await.expect("read");
        server.read_exact(&mut []).await.expect("nothing to read");
        assert_eq!(recorder.end(), None);
        drop(client);
        assert_eq!(server.read(&mut bytes).await.expect("end of file"), 0);
        assert_eq!(recorder.end(), Some(TransportEnd::Disconnected));
        recorder.record_error(&io::ErrorKind::TimedOut.into());
        assert_eq!(
            recorder.end(),
            Some(TransportEnd::Disconnected),
            "the first event is kept"
        );
    }

    #[test]
    fn io_errors_are_classified() {
        use io::ErrorKind as Kind;
        let cases = [
            (Kind::ConnectionReset, Some(TransportEnd::Disconnected)),
            (Kind::BrokenPipe, Some(TransportEnd::Disconnected)),
            (Kind::UnexpectedEof, Some(TransportEnd::Disconnected)),
            (Kind::TimedOut, Some(TransportEnd::Unreachable)),
            (Kind::HostUnreachable, Some(TransportEnd::Unreachable)),
            (Kind::InvalidData, None),
        ];
        for (kind, want) in cases {
            let recorder = EndRecorder::default();
            recorder.record_error(&kind.into());
            assert_eq!(recorder.end(), want, "{kind:?}");
        }
    }
}
