//! Makes request-response calls over a gRPC stream that stays open.
//!
//! Frequent small calls (heartbeats, read indexes, lease renewals) then cost one frame each instead of a gRPC
//! call with its headers. There is one request at a time, and a cancelled request drops the stream, so each
//! response matches the current request. Requests must be idempotent, because one that meets a broken stream
//! is sent again on a new one.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::peers::Peer;

/// Copies of a request that are sent while its response is overdue; see [`CallStream::call_with_resends`].
const COPIES_MAX: usize = 4;

pub(crate) struct CallStream<Req, Res>(Option<OpenStream<Req, Res>>);

struct OpenStream<Req, Res> {
    /// Another leader, or another address, needs another stream.
    peer: Arc<Peer>,
    requests: mpsc::Sender<Req>,
    responses: Streaming<Res>,
    /// Responses that are still to come for copies of the previous request.
    pending_duplicates: usize,
}

impl<Req, Res> Default for CallStream<Req, Res> {
    fn default() -> Self {
        Self(None)
    }
}

impl<Req: Clone + Send + 'static, Res> CallStream<Req, Res> {
    /// Sends `request` to `peer` and waits for the response. `call` opens a stream when there is none.
    pub(crate) async fn call<F, R>(&mut self, peer: &Arc<Peer>, request: Req, call: F) -> Result<Res, Status>
    where
        F: FnOnce(Request<ReceiverStream<Req>>) -> R,
        R: Future<Output = Result<Response<Streaming<Res>>, Status>>,
    {
        self.call_with_resends(peer, request, None, call).await
    }

    /// Like [`Self::call`], but sends a copy after each `interval` without a response. The peer then keeps
    /// receiving heartbeats, and the extra packets trigger TCP's fast retransmit instead of its much longer
    /// retransmission timeout.
    pub(crate) async fn call_with_resends<F, R>(
        &mut self,
        peer: &Arc<Peer>,
        request: Req,
        interval: Option<Duration>,
        call: F,
    ) -> Result<Res, Status>
    where
        F: FnOnce(Request<ReceiverStream<Req>>) -> R,
        R: Future<Output = Result<Response<Streaming<Res>>, Status>>,
    {
        // Take the stream out of `self` during the call, so that cancellation drops it and its late response.
        if let Some(mut open) = self.0.take().filter(|open| Arc::ptr_eq(&open.peer, peer))
            && open.requests.try_send(request.clone()).is_ok()
            && let Ok(Some(response)) = open.response(request.clone(), interval).await
        {
            self.0 = Some(open);
            return Ok(response);
        }
        let (requests, unsent) = mpsc::channel(1 + COPIES_MAX);
        let _ = requests.try_send(request.clone());
        let responses = call(peer.request(ReceiverStream::new(unsent))).await?;
        let mut open = OpenStream {
            peer: Arc::clone(peer),
            requests,
            responses: responses.into_inner(),
            pending_duplicates: 0,
        };
        let response = open.response(request, interval).await?;
        let response =
            response.ok_or_else(|| Status::unavailable("the peer closed the stream without a response"))?;
        self.0 = Some(open);
        Ok(response)
    }
}

impl<Req: Clone, Res> OpenStream<Req, Res> {
    /// Waits for the response to `request`, which has been sent. `None` if the stream ends first.
    async fn response(&mut self, request: Req, interval: Option<Duration>) -> Result<Option<Res>, Status> {
        // Skip the responses to copies of the previous request. They predate `request`, so they cannot
        // confirm leadership for its read index.
        let mut outdated = std::mem::take(&mut self.pending_duplicates);
        let mut copies_left = interval.map_or(0, |_| COPIES_MAX);
        loop {
            tokio::select! {
                biased;
                response = self.responses.message() => match response? {
                    Some(_) if outdated > 0 => outdated -= 1,
                    response => return Ok(response),
                },
                () = sleep(interval.unwrap_or_default()), if copies_left > 0 => {
                    copies_left -= 1;
                    self.pending_duplicates += usize::from(self.requests.try_send(request.clone()).is_ok());
                }
            }
        }
    }
}
