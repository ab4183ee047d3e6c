//! The streams of one client connection: each runs as a task, and their number is limited.
//!
//! At HTTP/2's own limit a client queues further calls without an error, keepalives too. So that limit is set higher,
//! and a call beyond ours is rejected.

use std::convert::Infallible;
use std::future::{Ready, ready};

use futures_util::future::Either;
use http::{Request, Response};
use hyper::body::Incoming;
use quorate_host::Connection;
use quorate_replica::Unavailable;
use tokio_util::task::TaskTracker;
use tonic::body::Body;
use tonic::service::Routes;
use tower::ServiceExt;
use tower::util::Oneshot;

use crate::status;

/// Runs the streams of a connection as tasks.
#[derive(Clone)]
pub(crate) struct Executor {
    /// The server joins these.
    pub(crate) tasks: TaskTracker,
    /// The open streams of this connection.
    pub(crate) open: TaskTracker,
}

impl<F> hyper::rt::Executor<F> for Executor
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, stream: F) {
        self.tasks.spawn(self.open.track_future(stream));
    }
}

/// Routes the calls of a connection.
pub(crate) struct Calls {
    pub(crate) routes: Routes,
    pub(crate) connection: Connection,
    /// The same as [`Executor::open`].
    pub(crate) open: TaskTracker,
    pub(crate) streams_max: usize,
}

impl hyper::service::Service<Request<Incoming>> for Calls {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<Ready<Result<Response<Body>, Infallible>>, Oneshot<Routes, Request<Incoming>>>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        if self.open.len() >= self.streams_max {
            let what = "too many streams on this connection";
            let rejection = status::unavailable(&Unavailable::Overloaded { what });
            return Either::Left(ready(Ok(rejection.into_http())));
        }
        request.extensions_mut().insert(self.connection.clone());
        Either::Right(self.routes.clone().oneshot(request))
    }
}
