//! Questions to a peer over a stream that stays open.
//!
//! Promises: one question at a time, and an answer always belongs to it; an exchange that was given up half-way takes its stream
//! with it, and the next question opens another. What is asked a thousand times a second (a heartbeat for each round of reads, a read
//! index, leases) costs both ends a frame instead of a call, whose headers alone are more than all that is said. Only for questions
//! that may be asked twice: one that met a broken stream is asked again on a new one.

use std::future::Future;
use std::sync::Arc;

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::client::Peer;

/// See the module.
pub(crate) struct Exchange<Q, A>(Option<Open<Q, A>>);

struct Open<Q, A> {
    /// With whom. Another leader, or another address, is another peer.
    peer: Arc<Peer>,
    questions: mpsc::Sender<Q>,
    answers: Streaming<A>,
}

impl<Q, A> Default for Exchange<Q, A> {
    fn default() -> Self {
        Self(None)
    }
}

impl<Q: Clone + Send + 'static, A> Exchange<Q, A> {
    /// Asks `peer`; `call` opens a stream when there is none. Whoever drops this future gives the stream up.
    pub(crate) async fn ask<F, Called>(&mut self, peer: &Arc<Peer>, question: Q, call: F) -> Result<A, Status>
    where
        F: FnOnce(Request<ReceiverStream<Q>>) -> Called,
        Called: Future<Output = Result<Response<Streaming<A>>, Status>>,
    {
        // Taken out and put back: an answer that nobody waited for must not be the next question's.
        if let Some(mut open) = self.0.take().filter(|open| Arc::ptr_eq(&open.peer, peer))
            && open.questions.try_send(question.clone()).is_ok()
            && let Ok(Some(answer)) = open.answers.message().await
        {
            self.0 = Some(open);
            return Ok(answer);
        }
        let (questions, asked) = mpsc::channel(1);
        // There is room for one.
        let _ = questions.try_send(question);
        let mut answers = call(peer.request(ReceiverStream::new(asked))).await?.into_inner();
        let answer = answers.message().await?;
        let answer =
            answer.ok_or_else(|| Status::unavailable("the peer closed the stream without a response"))?;
        self.0 = Some(Open {
            peer: Arc::clone(peer),
            questions,
            answers,
        });
        Ok(answer)
    }
}
