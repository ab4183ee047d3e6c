//! Request and response over a stream that stays open.
//!
//! Frequent small calls (heartbeats, read indexes, lease renewals) then cost one frame each instead of a gRPC
//! call with its headers. There is one request at a time, and a response always belongs to it: a cancelled
//! request drops the stream. Requests must be idempotent, because one that meets a broken stream is sent
//! again on a new one.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::peers::Peer;

/// Copies of a request that are sent while its response is overdue; see [`CallStream::ask_repeating`].
const COPIES_MAX: usize = 4;

/// The calling end of one stream, which is opened on demand.
pub(crate) struct CallStream<Q, A>(Option<Open<Q, A>>);

struct Open<Q, A> {
    /// Another leader, or another address, needs another stream.
    peer: Arc<Peer>,
    requests: mpsc::Sender<Q>,
    responses: Streaming<A>,
    /// Responses that are still to come for copies of the previous request.
    surplus: usize,
}

impl<Q, A> Default for CallStream<Q, A> {
    fn default() -> Self {
        Self(None)
    }
}

impl<Q: Clone + Send + 'static, A> CallStream<Q, A> {
    /// Sends `request` to `peer` and waits for the response. `call` opens a stream when there is none.
    pub(crate) async fn call<F, Called>(&mut self, peer: &Arc<Peer>, request: Q, call: F) -> Result<A, Status>
    where
        F: FnOnce(Request<ReceiverStream<Q>>) -> Called,
        Called: Future<Output = Result<Response<Streaming<A>>, Status>>,
    {
        self.ask_repeating(peer, request, None, call).await
    }

    /// Like [`Self::call`], but sends a copy after each `interval` without a response. The peer then keeps
    /// receiving heartbeats, and TCP detects a lost packet by the next one instead of by its much longer
    /// timeout.
    pub(crate) async fn ask_repeating<F, Called>(
        &mut self,
        peer: &Arc<Peer>,
        request: Q,
        interval: Option<Duration>,
        call: F,
    ) -> Result<A, Status>
    where
        F: FnOnce(Request<ReceiverStream<Q>>) -> Called,
        Called: Future<Output = Result<Response<Streaming<A>>, Status>>,
    {
        // Taken out and put back, so that the response to a cancelled request is never taken for the next
        // one's.
        if let Some(mut open) = self.0.take().filter(|open| Arc::ptr_eq(&open.peer, peer))
            && open.requests.try_send(request.clone()).is_ok()
            && let Ok(Some(response)) = open.response(request.clone(), interval).await
        {
            self.0 = Some(open);
            return Ok(response);
        }
        let (requests, unsent) = mpsc::channel(1 + COPIES_MAX);
        // The channel is empty.
        let _ = requests.try_send(request.clone());
        let responses = call(peer.request(ReceiverStream::new(unsent))).await?;
        let mut open = Open {
            peer: Arc::clone(peer),
            requests,
            responses: responses.into_inner(),
            surplus: 0,
        };
        let response = open.response(request, interval).await?;
        let response =
            response.ok_or_else(|| Status::unavailable("the peer closed the stream without a response"))?;
        self.0 = Some(open);
        Ok(response)
    }
}

impl<Q: Clone, A> Open<Q, A> {
    /// Waits for the response to `request`, which has been sent. `None` if the stream ends first.
    async fn response(&mut self, request: Q, interval: Option<Duration>) -> Result<Option<A>, Status> {
        // These were written before `request` was sent, so they must not confirm a read that waits for it.
        let mut outdated = std::mem::take(&mut self.surplus);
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
                    self.surplus += usize::from(self.requests.try_send(request.clone()).is_ok());
                }
            }
        }
    }
}
