//! A gRPC response body for a server that encodes a large message itself, in chunks.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http_body::{Body, Frame};
use prost::bytes::Bytes;
use tonic::Status;
use tonic::codegen::http::HeaderMap;
use tonic::codegen::tokio_stream::Stream;

/// Sends chunks that are already in gRPC's framing, and then the status: the stream's first error, or OK.
#[derive(Debug)]
pub struct ChunkedBody<S>(Option<S>);

impl<S> ChunkedBody<S> {
    /// Creates a body that sends `chunks`.
    pub fn new(chunks: S) -> Self {
        Self(Some(chunks))
    }
}

impl<S: Stream<Item = Result<Bytes, Status>> + Unpin> Body for ChunkedBody<S> {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Some(chunks) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let status = match ready!(Pin::new(chunks).poll_next(context)) {
            Some(Ok(chunk)) => return Poll::Ready(Some(Ok(Frame::data(chunk)))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        self.0 = None;
        let mut trailers = HeaderMap::new();
        status
            .add_header(&mut trailers)
            .expect("a status is valid in headers");
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }
}
