//! A gRPC channel to one replica, which does not stay connected to anything else.
//!
//! A host name can lead to the wrong process for a while, for example when pods have swapped their addresses and DNS
//! lags. That process rejects every call, but its connection never breaks. So the channel drops the connection at such
//! a rejection, and the next call resolves the name again.
//!
//! The peer service therefore uses `FAILED_PRECONDITION` only if it is not the replica that the caller needs.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::poll_fn;
use parking_lot::Mutex;
use quorate_host::{BoxFuture, Network, connect_lazy};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};
use tonic::transport::{Channel, Endpoint, Error};
use tonic::{Code, Status};

/// Clones share the connection.
#[derive(Clone)]
pub(crate) struct PeerChannel(Arc<Shared>);

struct Shared {
    endpoint: Endpoint,
    network: Arc<dyn Network>,
    current: Mutex<Arc<Channel>>,
}

impl PeerChannel {
    pub(super) fn new(endpoint: Endpoint, network: Arc<dyn Network>) -> Self {
        let current = Mutex::new(Arc::new(connect_lazy(&endpoint, Arc::clone(&network))));
        Self(Arc::new(Shared {
            endpoint,
            network,
            current,
        }))
    }
}

impl Shared {
    /// Several calls can be rejected on one connection. Only the first replaces it.
    fn replace(&self, rejected: &Arc<Channel>) {
        quorate_types::planted_bug!(WrongConnectionKept => return;); // A bug that only tests can inject.
        let mut current = self.current.lock();
        if Arc::ptr_eq(&current, rejected) {
            *current = Arc::new(connect_lazy(&self.endpoint, Arc::clone(&self.network)));
        }
    }
}

impl Service<Request<Body>> for PeerChannel {
    type Response = Response<Body>;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Response<Body>, Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let shared = Arc::clone(&self.0);
        Box::pin(async move {
            let used = Arc::clone(&shared.current.lock());
            let mut channel = Channel::clone(&used);
            poll_fn(|cx| channel.poll_ready(cx)).await?;
            let response = channel.call(request).await?;
            if is_from_wrong_process(&response) {
                shared.replace(&used);
            }
            Ok(response)
        })
    }
}

/// Another replica responds with `FAILED_PRECONDITION`. A program that is no replica does not know the method.
fn is_from_wrong_process(response: &Response<Body>) -> bool {
    let code = Status::from_header_map(response.headers()).map(|status| status.code());
    !response.status().is_success() || matches!(code, Some(Code::FailedPrecondition | Code::Unimplemented))
}
