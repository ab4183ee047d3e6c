//! Reads the request of a call that waits for its target, so that its memory can be counted.
//!
//! Unread requests would stay in the HTTP/2 buffers, where only the window of each connection limits them.

use std::future::pending;

use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::{Bytes, Frame};
use quorate_api::overloaded;
use quorate_host::http2::CLIENT_PORT;
use tonic::Status;
use tonic::body::Body;

use super::exchange::not_executed;
use crate::forwarding_permits::ForwardingPermit;
use crate::limits::FORWARDED_WAITING_BYTES_MAX;

/// Runs `wait` and meanwhile reads from `body`, which is whole again on success. Fails if the budget is used up.
pub(super) async fn while_waiting<T>(
    body: &mut Body,
    permit: &mut ForwardingPermit,
    wait: impl Future<Output = T>,
) -> Result<T, Status> {
    let mut start = Vec::new();
    let output = tokio::select! {
        biased;
        output = wait => output,
        status = read(body, permit, &mut start) => return Err(status),
    };
    permit.end_wait();
    if !start.is_empty() {
        let start = stream::iter([Ok(Frame::data(Bytes::from(start)))]);
        *body = Body::new(StreamBody::new(
            start.chain(BodyStream::new(std::mem::take(body))),
        ));
    }
    Ok(output)
}

/// Returns only on a failure. Stops reading after one window, so that flow control still slows a long stream. The
/// client can then send one more, which keeps the uncounted bytes below the counted ones.
async fn read(body: &mut Body, permit: &mut ForwardingPermit, start: &mut Vec<u8>) -> Status {
    while start.len() < CLIENT_PORT.stream_window as usize {
        let data = match body.frame().await {
            Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
            Some(Err(_)) => return not_executed("its request was cut off"),
            None => {
                *body = Body::empty();
                break;
            }
        };
        if !permit.add_waiting_bytes(data.len()) {
            let mebibytes = FORWARDED_WAITING_BYTES_MAX >> 20;
            return overloaded(format!(
                "calls of {mebibytes} MiB already wait to be forwarded by this replica"
            ));
        }
        start.extend_from_slice(&data);
    }
    pending().await
}
