//! Limits the bytes of the requests that handlers are working on.
//!
//! A message counts from its arrival until the handler responds or waits for the next one. An excess call fails
//! instead of waiting: its unread bytes would fill the connection's window, and block the admitted calls.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;

use futures_util::stream;
use http_body::Body as _;
use http_body_util::StreamBody;
use parking_lot::Mutex;
use tonic::Status;
use tonic::body::Body;

use crate::health::state::Health;

/// A gRPC message starts with a flag and a length of four bytes.
const PREFIX_BYTES: usize = 5;

/// One call's share of the limit.
pub(super) struct Reservation {
    health: Arc<Health>,
    limit: usize,
    bytes: usize,
}

impl Reservation {
    /// The only request in flight is always accepted, so that a low limit rejects no message for ever.
    fn resize(&mut self, bytes: usize) -> Result<(), Status> {
        let mut fits = true;
        let _ = self.health.request_bytes.try_update(Relaxed, Relaxed, |total| {
            let others = total - self.bytes;
            fits = bytes <= self.bytes || others == 0 || others + bytes <= self.limit;
            Some(if fits { others + bytes } else { others })
        });
        self.bytes = if fits { bytes } else { 0 };
        fits.then_some(()).ok_or_else(|| {
            let limit = self.limit;
            Status::resource_exhausted(format!(
                "the requests in flight have reached {limit} bytes; try again later"
            ))
        })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.health.request_bytes.fetch_sub(self.bytes, Relaxed);
    }
}

/// How much of the latest message has arrived.
#[derive(Default)]
struct Progress {
    received: usize,
    length: u32,
}

impl Progress {
    fn is_complete(&self) -> bool {
        self.received == PREFIX_BYTES + self.length as usize
    }

    fn advance(&mut self, mut data: &[u8]) {
        while let Some(&byte) = data.first() {
            if self.is_complete() {
                *self = Self::default();
            }
            let taken = if self.received < PREFIX_BYTES {
                // The fifth shift pushes the flag out.
                self.length = (self.length << 8) | u32::from(byte);
                1
            } else {
                data.len()
                    .min(PREFIX_BYTES + self.length as usize - self.received)
            };
            self.received += taken;
            data = &data[taken..];
        }
    }
}

/// Counts `body` until the returned reservation is dropped.
pub(super) fn limit(mut body: Body, health: Arc<Health>, limit: usize) -> (Body, Arc<Mutex<Reservation>>) {
    let reservation = Arc::new(Mutex::new(Reservation {
        health,
        limit,
        bytes: 0,
    }));
    let (weak, mut progress) = (Arc::downgrade(&reservation), Progress::default());
    let frames = stream::poll_fn(move |context| {
        let polled = Pin::new(&mut body).poll_frame(context);
        let Some(reservation) = weak.upgrade() else {
            return polled;
        };
        if let Poll::Ready(Some(Ok(frame))) = &polled
            && let Some(data) = frame.data_ref()
        {
            progress.advance(data);
        }
        let is_idle = polled.is_pending() && progress.is_complete();
        let mut reservation = reservation.lock();
        match reservation.resize(if is_idle { 0 } else { progress.received }) {
            Ok(()) => polled,
            Err(status) => Poll::Ready(Some(Err(status))),
        }
    });
    (Body::new(StreamBody::new(frames)), reservation)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::{FutureExt, StreamExt};
    use http_body::Frame;
    use http_body_util::BodyExt;

    use super::*;

    #[test]
    fn a_stream_counts_with_its_latest_message_and_not_while_it_is_idle() {
        let health = Arc::new(Health::new(Default::default()));
        let parts: [&[u8]; 3] = [b"\x01\0\0", b"\0\x03ab", b"c\0\0\0\0\x01d"];
        let frames = parts.map(|part| Ok::<_, Status>(Frame::data(Bytes::from(part))));
        let body = Body::new(StreamBody::new(stream::iter(frames).chain(stream::pending())));
        let (mut body, _reservation) = limit(body, Arc::clone(&health), 1);
        for want in [3, 7, 6, 0] {
            body.frame().now_or_never().flatten().transpose().unwrap();
            assert_eq!(health.request_bytes.load(Relaxed), want);
        }
    }
}
