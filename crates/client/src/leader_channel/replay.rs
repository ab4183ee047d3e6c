//! Keeps what was sent of a request's body, so that another attempt can send it again.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use futures_util::{StreamExt, TryStreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyDataStream, BodyExt, StreamBody};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Bytes;

/// Twice the largest message that a tonic server accepts by default.
const KEPT_BYTES_MAX: usize = 8 << 20;

#[derive(Clone)]
pub(super) struct ReplayableBody(Arc<Mutex<State>>);

struct State {
    source: stream::Fuse<BodyDataStream<Body>>,
    kept: Vec<Bytes>,
    read_bytes: usize,
    is_recording: bool,
    /// Only the latest attempt may read. It has sent `position` of the kept chunks.
    attempt: u64,
    position: usize,
    reader: Option<Waker>,
}

impl ReplayableBody {
    pub(super) fn new(source: Body) -> Self {
        Self(Arc::new(Mutex::new(State {
            source: source.into_data_stream().fuse(),
            kept: Vec::new(),
            read_bytes: 0,
            is_recording: true,
            attempt: 0,
            position: 0,
            reader: None,
        })))
    }

    /// The body from its start, or `None` if that was not kept. The previous attempt's body fails.
    pub(super) fn next_attempt(&self) -> Option<Body> {
        let mut state = self.lock();
        state.attempt += 1;
        state.position = 0;
        if let Some(previous) = state.reader.take() {
            previous.wake();
        }
        let (body, attempt) = (self.clone(), state.attempt);
        let chunks = stream::poll_fn(move |context| body.lock().poll(attempt, context));
        state
            .is_recording
            .then(|| Body::new(StreamBody::new(chunks.map_ok(Frame::data))))
    }

    /// No further attempt will follow.
    pub(super) fn stop_recording(&self) {
        self.lock().is_recording = false;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn poll(&mut self, attempt: u64, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        if attempt != self.attempt {
            return Poll::Ready(Some(Err(Status::cancelled("the call was resent"))));
        }
        if let Some(chunk) = self.kept.get(self.position) {
            self.position += 1;
            return Poll::Ready(Some(Ok(chunk.clone())));
        }
        self.reader = Some(context.waker().clone());
        let next = ready!(self.source.poll_next_unpin(context));
        match &next {
            Some(Ok(chunk)) if self.is_recording && self.read_bytes + chunk.len() <= KEPT_BYTES_MAX => {
                self.read_bytes += chunk.len();
                self.kept.push(chunk.clone());
                self.position += 1;
            }
            Some(_) => {
                self.is_recording = false;
                self.kept.clear();
            }
            None => {}
        }
        Poll::Ready(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(chunks: Vec<Vec<u8>>) -> ReplayableBody {
        let frames = stream::iter(chunks).map(|chunk| Ok::<_, Status>(Frame::data(Bytes::from(chunk))));
        ReplayableBody::new(Body::new(StreamBody::new(frames)))
    }

    #[tokio::test]
    async fn an_interrupted_body_is_sent_again_whole_and_only_by_the_latest_attempt() {
        let body = body(vec![vec![1], vec![2], vec![3]]);
        let mut first = body.next_attempt().unwrap();
        first.frame().await.unwrap().unwrap();
        let second = body.next_attempt().unwrap();
        assert!(first.frame().await.unwrap().is_err());
        body.stop_recording();
        assert_eq!(second.collect().await.unwrap().to_bytes(), [1, 2, 3][..]);
    }

    #[tokio::test]
    async fn a_body_beyond_the_limit_is_sent_once() {
        let body = body(vec![vec![0; KEPT_BYTES_MAX], vec![1]]);
        let sent = body.next_attempt().unwrap().collect().await.unwrap();
        assert_eq!(sent.to_bytes().len(), KEPT_BYTES_MAX + 1);
        assert!(body.next_attempt().is_none());
    }
}
