//! Ends the bodies of a stream when its caller's rights are revoked.

use std::pin::Pin;
use std::task::{Context, Poll};

use http_body::{Body as HttpBody, Frame};
use prost::bytes::Bytes;
use quorate_host::BoxFuture;
use tonic::Status;
use tonic::body::Body;

use crate::status;

/// Passes on the messages of a request until `revoked` resolves, and then fails.
#[must_use]
pub fn request(body: Body, revoked: BoxFuture<'static, ()>) -> Body {
    Body::new(Revocable {
        open: Some((body, revoked)),
        last_frame: Err,
    })
}

/// Passes on the messages of a response until `revoked` resolves, and then ends with a status.
#[must_use]
pub fn response(body: Body, revoked: BoxFuture<'static, ()>) -> Body {
    Body::new(Revocable {
        open: Some((body, revoked)),
        last_frame: |status| {
            let mut trailers = http::HeaderMap::new();
            status.add_header(&mut trailers)?;
            Ok(Frame::trailers(trailers))
        },
    })
}

struct Revocable {
    open: Option<(Body, BoxFuture<'static, ()>)>,
    last_frame: fn(Status) -> Result<Frame<Bytes>, Status>,
}

impl HttpBody for Revocable {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some((body, revoked)) = &mut self.open else {
            return Poll::Ready(None);
        };
        // This comes first, because a busy stream always has a next message.
        if revoked.as_mut().poll(context).is_pending() {
            return Pin::new(body).poll_frame(context);
        }
        self.open = None;
        Poll::Ready(Some((self.last_frame)(status::revoked())))
    }

    fn is_end_stream(&self) -> bool {
        self.open.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }
}
