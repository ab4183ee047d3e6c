//! Keeps a reset from overtaking an early response.
//!
//! HTTP/2 resets a stream whose request is dropped before its end, as after a denial. If HAProxy or curl reads the
//! response and the reset together, it reports only the reset. So the rest of such a request is read and discarded,
//! within bounds. A client that has got the status ends its request itself.
//!
//! curl 7.88 can hang if a response ends before its upload. So the response to a request of a stated length waits for
//! that rest. gRPC's streams state none, and get their status at once.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use http::header::CONTENT_LENGTH;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};
use quorate_host::BoxFuture;
use tokio::runtime::Handle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::limits::{UNREAD_REQUEST_BYTES_MAX, UNREAD_REQUEST_WAIT_MAX};

/// Reads the rest of one connection's dropped requests.
pub(crate) struct Linger {
    /// A program's handler may drop its request on a thread without a runtime.
    runtime: Handle,
    tasks: TaskTracker,
    /// A shutdown does not wait for these requests.
    draining: CancellationToken,
}

impl Linger {
    pub(crate) fn new(tasks: TaskTracker, draining: CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            runtime: Handle::current(),
            tasks,
            draining,
        })
    }

    fn discard(&self, mut body: Incoming, delays_response: Option<TaskTrackerToken>) {
        let reading = async move {
            let mut bytes = 0;
            while bytes < UNREAD_REQUEST_BYTES_MAX
                && let Some(Ok(frame)) = body.frame().await
            {
                bytes += frame.data_ref().map_or(0, Bytes::len);
            }
        };
        let draining = self.draining.clone();
        let bounded = async move {
            let reading = timeout(UNREAD_REQUEST_WAIT_MAX, reading);
            draining.run_until_cancelled(reading).await;
            drop(delays_response);
        };
        self.tasks.spawn_on(bounded, &self.runtime);
    }
}

/// Passes `request` to `route`, with a body that lingers if there is a `linger`.
pub(crate) fn serve<B: Send + 'static>(
    linger: Option<Arc<Linger>>,
    request: Request<Incoming>,
    route: impl FnOnce(Request<LingeringBody>) -> BoxFuture<'static, Response<B>>,
) -> BoxFuture<'static, Response<B>> {
    let has_length = linger.is_some() && request.headers().contains_key(CONTENT_LENGTH);
    let discarding = has_length.then(TaskTracker::new);
    let response = route(request.map(|body| LingeringBody {
        body: Some(body),
        linger,
        discarding: discarding.clone(),
    }));
    let Some(discarding) = discarding else {
        return response;
    };
    Box::pin(async move {
        let response = response.await;
        discarding.close();
        discarding.wait().await;
        response
    })
}

/// The body of a request. If it is dropped before its end, `linger` gets the rest.
pub(crate) struct LingeringBody {
    /// `None` after its end or an error.
    body: Option<Incoming>,
    linger: Option<Arc<Linger>>,
    /// The response waits for this.
    discarding: Option<TaskTracker>,
}

impl Body for LingeringBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(body) = &mut self.body else {
            return Poll::Ready(None);
        };
        let next = ready!(Pin::new(body).poll_frame(context));
        if !matches!(next, Some(Ok(_))) {
            self.body = None;
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body
            .as_ref()
            .map_or(SizeHint::with_exact(0), Body::size_hint)
    }
}

impl Drop for LingeringBody {
    fn drop(&mut self) {
        if let (Some(body), Some(linger)) = (self.body.take(), &self.linger)
            && !body.is_end_stream()
        {
            linger.discard(body, self.discarding.as_ref().map(TaskTracker::token));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::{poll_fn, ready};
    use std::time::Duration;

    use futures_util::FutureExt;
    use h2::client::ResponseFuture;
    use h2::{Reason, SendStream};
    use http_body_util::Empty;
    use hyper::server::conn::http2;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::lifecycle::StreamExecutor;

    /// Opens a request at a server that responds without reading it.
    async fn open(length: Option<usize>) -> (ResponseFuture, SendStream<Bytes>, Arc<Linger>) {
        let linger = Linger::new(TaskTracker::new(), CancellationToken::new());
        let of_server = Arc::clone(&linger);
        let deny = service_fn(move |request: Request<Incoming>| {
            let response = serve(Some(Arc::clone(&of_server)), request, |_| {
                ready(Response::new(Empty::<Bytes>::new())).boxed()
            });
            response.map(Ok::<_, Infallible>)
        });
        let executor = StreamExecutor {
            tasks: TaskTracker::new(),
            open_streams: TaskTracker::new(),
        };
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::spawn(http2::Builder::new(executor).serve_connection(TokioIo::new(far), deny));
        let (mut client, connection) = h2::client::handshake(near).await.unwrap();
        tokio::spawn(connection);
        let mut request = Request::post("http://server/").body(()).unwrap();
        if let Some(length) = length {
            request.headers_mut().insert(CONTENT_LENGTH, length.into());
        }
        let (response, stream) = client.send_request(request, false).unwrap();
        (response, stream, linger)
    }

    async fn denied_request() -> (SendStream<Bytes>, Arc<Linger>) {
        let (response, stream, linger) = open(None).await;
        response.await.unwrap();
        (stream, linger)
    }

    async fn time_until_reset(mut stream: SendStream<Bytes>) -> Duration {
        let began = Instant::now();
        let reset = poll_fn(|context| stream.poll_reset(context)).await;
        assert_eq!(reset.unwrap(), Reason::NO_ERROR);
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_stays_open_is_reset_only_after_the_wait() {
        let (stream, _) = denied_request().await;
        assert!(time_until_reset(stream).await >= UNREAD_REQUEST_WAIT_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn too_many_bytes_or_a_shutdown_end_the_wait() {
        let (mut stream, _) = denied_request().await;
        let data = Bytes::from(vec![0; UNREAD_REQUEST_BYTES_MAX]);
        stream.send_data(data, false).unwrap();
        assert!(time_until_reset(stream).await < UNREAD_REQUEST_WAIT_MAX);

        let (stream, linger) = denied_request().await;
        linger.draining.cancel();
        assert!(time_until_reset(stream).await < UNREAD_REQUEST_WAIT_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_its_client_ends_leaves_no_task() {
        let (mut stream, linger) = denied_request().await;
        assert_eq!(linger.tasks.len(), 1);
        stream.send_data(Bytes::from(vec![0; 1 << 20]), true).unwrap();
        sleep(UNREAD_REQUEST_WAIT_MAX / 2).await;
        assert!(linger.tasks.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn the_response_to_a_request_of_a_stated_length_waits_for_its_end() {
        let (mut response, mut stream, _) = open(Some(5)).await;
        let wait = UNREAD_REQUEST_WAIT_MAX / 4;
        assert!(timeout(wait, &mut response).await.is_err());
        stream.send_data(Bytes::from_static(&[0; 5]), true).unwrap();
        timeout(wait, response).await.unwrap().unwrap();
    }
}
