//! One HTTP/2 connection to a replica.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, HeaderValue, Method, Request, Response, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::rt::Executor;
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_etcd::proxy::HELLO_PATH;
use quorate_host::Network;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::grpc::{self, GRPC};
use crate::limits::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The ping interval and ping timeout. They are long, so that a brief freeze of a replica does not close the
/// connection: the replica would take that for a dead client, and expire its leases.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// How long to keep a connection open but unresponsive. This exceeds the ping timeout of a replica.
const SILENCE_DURATION: Duration = Duration::from_secs(45);

/// Mirrors a client's failure onto its connections to replicas: they close if the client disconnected, and go
/// silent if it stopped responding. A replica then expires the client's leases as it would without a proxy.
#[derive(Clone, Default)]
pub(crate) struct DisconnectSignal {
    token: CancellationToken,
    is_silent: Arc<AtomicBool>,
}

impl DisconnectSignal {
    /// Closes the connections, or if `is_silent` leaves them open and stops responding.
    pub(crate) fn trigger(&self, is_silent: bool) {
        self.is_silent.store(is_silent, Ordering::SeqCst);
        self.token.cancel();
    }

    pub(crate) async fn triggered(&self) {
        self.token.cancelled().await;
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for DisconnectSignal {
    fn execute(&self, task: F) {
        let disconnect = self.clone();
        tokio::spawn(async move {
            let mut task = pin!(task);
            tokio::select! {
                biased;
                () = disconnect.triggered() => if disconnect.is_silent.load(Ordering::SeqCst) {
                    // The task owns the socket, and is neither polled nor dropped meanwhile.
                    sleep(SILENCE_DURATION).await;
                },
                () = &mut task => {}
            }
        });
    }
}

/// A connection to a replica. Dropping it closes the socket, even if streams are open.
pub(crate) struct Http2Connection {
    sender: SendRequest<Body>,
    address: String,
    /// Whether the replica supports the proxy's request id header. Older releases do not.
    pub(crate) supports_request_ids: bool,
    _close: DropGuard,
}

impl Http2Connection {
    /// Dials the resolved `socket`. TLS verifies the replica's certificate against the name in `address`.
    pub(crate) async fn open(
        network: &dyn Network,
        address: &str,
        socket: SocketAddr,
        client: &DisconnectSignal,
    ) -> io::Result<Self> {
        let disconnect = DisconnectSignal {
            token: client.token.child_token(),
            is_silent: Arc::clone(&client.is_silent),
        };
        let close = disconnect.token.clone().drop_guard();
        let open = async {
            let stream = network.dial_place(socket, address).await?;
            let (sender, driver) = Builder::new(disconnect.clone())
                .timer(TokioTimer::new())
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                .keep_alive_interval(PING_INTERVAL)
                .keep_alive_timeout(PING_INTERVAL)
                .keep_alive_while_idle(true)
                .handshake(TokioIo::new(stream))
                .await
                .map_err(io::Error::other)?;
            // Ignore the connection's error, because each call on the connection reports it.
            disconnect.execute(async { drop(driver.await) });
            let mut connection = Self {
                sender,
                address: address.to_owned(),
                supports_request_ids: false,
                _close: close,
            };
            // `HELLO_PATH` is an empty call that only replicas with request id support implement.
            let hello = connection.call(HELLO_PATH, HeaderMap::new(), Body::empty()).await;
            let hello = hello.map_err(|_| {
                io::Error::other("the connection closed before a response; check the TLS settings")
            })?;
            let status = Status::from_header_map(hello.headers());
            connection.supports_request_ids = match status.map(|status| status.code()) {
                Some(Code::Ok) => true,
                Some(Code::Unimplemented) => false,
                other => return Err(io::Error::other(format!("unexpected gRPC status {other:?}"))),
            };
            Ok(connection)
        };
        timeout(CONNECT_TIMEOUT, open).await?
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    pub(crate) fn call(
        &self,
        path: &str,
        mut headers: HeaderMap,
        body: Body,
    ) -> impl Future<Output = Result<Response<Incoming>, Status>> + Send + use<> {
        headers.insert(CONTENT_TYPE, GRPC);
        headers.insert(TE, HeaderValue::from_static("trailers"));
        self.send(Method::POST, path, headers, body)
    }

    /// Sends an HTTP request. After an error, the replica may have executed it.
    pub(crate) fn send(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: Body,
    ) -> impl Future<Output = Result<Response<Incoming>, Status>> + Send + use<> {
        let uri = Uri::builder().scheme("http").authority(self.address.as_str());
        let uri = uri.path_and_query(path).build();
        let mut sender = self.sender.clone();
        async move {
            let mut request = Request::new(body);
            *request.method_mut() = method;
            *request.uri_mut() = uri.map_err(|error| Status::invalid_argument(error.to_string()))?;
            *request.headers_mut() = headers;
            sender.send_request(request).await.map_err(|error| {
                tracing::debug!(?error, "a request to a replica failed");
                grpc::timed_out()
            })
        }
    }
}
