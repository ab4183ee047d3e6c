//! One HTTP/2 connection to a replica.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, HeaderValue, Method, Request, Response, Uri};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::rt::Executor;
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_api::v1::{Topology, WatchTopologyRequest};
use quorate_etcd::proxy::HELLO_PATH;
use quorate_host::http2::PROXY_UPSTREAM;
use quorate_host::{KeepaliveStream, Network, PING_TIMEOUT_OFF};
use quorate_types::ClusterId;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::activity::Activity;
use crate::grpc::{self, GRPC};
use crate::limits::idle_interval;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// This is longer, so that an overloaded replica does not spend its time on connections that were given up.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);
/// One in this many attempts waits for [`KEEPALIVE_TIMEOUT`] instead, so that a slower path connects too.
const LONG_ATTEMPT_EVERY: usize = 5;
const TOPOLOGY_PATH: &str = "/quorate.v1.Cluster/WatchTopology";
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// This is long, so that a freeze of a replica does not close the connection: the replica would take that for
/// a dead client, and expire its leases. Calls leave a silent connection much sooner.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(25);
/// A connection is pinged if nothing arrives for this long after a write.
const PING_AFTER_WRITE: Duration = Duration::from_millis(100);
/// The further delay of a ping while calls and streams only wait.
const PING_AFTER_IDLE: Duration = Duration::from_millis(250);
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

    pub(crate) fn is_triggered(&self) -> bool {
        self.token.is_cancelled()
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

/// What a replica reports about itself and its cluster.
#[derive(Clone)]
pub(crate) struct ReplicaReport {
    pub(crate) cluster: ClusterId,
    pub(crate) node: u64,
    /// The node id of each member, by its client address.
    pub(crate) members: BTreeMap<String, u64>,
    /// The IP addresses at which the replica reaches other members. DNS may still return older ones.
    pub(crate) member_ips: Vec<(String, IpAddr)>,
}

impl ReplicaReport {
    pub(crate) fn lists_any(&self, addresses: &[String]) -> bool {
        addresses.iter().any(|address| self.members.contains_key(address))
    }
}

/// A connection to a replica. Dropping it closes the socket, even if streams are open.
pub(crate) struct Http2Connection {
    sender: SendRequest<Body>,
    address: String,
    pub(crate) activity: Arc<Activity>,
    _close: DropGuard,
}

impl Http2Connection {
    /// Dials the resolved `socket`. TLS verifies the replica's certificate against the name in `address`.
    /// `attempt` counts the caller's earlier attempts.
    pub(crate) async fn open(
        network: &dyn Network,
        address: &str,
        socket: SocketAddr,
        client: &DisconnectSignal,
        attempt: usize,
    ) -> Result<(Self, ReplicaReport), String> {
        let disconnect = DisconnectSignal {
            token: client.token.child_token(),
            is_silent: Arc::clone(&client.is_silent),
        };
        let close = disconnect.token.clone().drop_guard();
        let stream = timeout(CONNECT_TIMEOUT, network.dial_place(socket, address)).await;
        let stream = stream.map_err(|_| format!("no response within {CONNECT_TIMEOUT:?}"))?;
        let stream = stream.map_err(|error| error.to_string())?;
        let open = async {
            let tcp = stream.socket();
            let (stream, activity) = Activity::observe(stream);
            let stream = KeepaliveStream::new(stream, tcp, KEEPALIVE_INTERVAL, || KEEPALIVE_TIMEOUT);
            let (sender, driver) = Builder::new(disconnect.clone())
                .timer(TokioTimer::new())
                .initial_stream_window_size(PROXY_UPSTREAM.stream_window)
                .initial_connection_window_size(PROXY_UPSTREAM.connection_window)
                .max_local_error_reset_streams(PROXY_UPSTREAM.error_resets_max)
                .keep_alive_interval(KEEPALIVE_INTERVAL)
                .keep_alive_timeout(PING_TIMEOUT_OFF)
                .keep_alive_while_idle(true)
                .handshake(TokioIo::new(stream))
                .await
                .map_err(|error| error.to_string())?;
            // Ignore the connection's error, because each call on the connection reports it.
            disconnect.execute(async { drop(driver.await) });
            let connection = Self {
                sender,
                address: address.to_owned(),
                activity,
                _close: close,
            };
            let (hello, report) = tokio::join!(connection.ping(), connection.read_report());
            let hello =
                hello.map_err(|_| "the connection closed before a response; check the TLS settings")?;
            let status = Status::from_header_map(hello.headers());
            match status.map(|status| status.code()) {
                Some(Code::Ok) => {}
                Some(Code::Unimplemented) => {
                    return Err("it is not a replica that serves the proxy".to_owned());
                }
                Some(Code::PermissionDenied) => {
                    return Err(
                        "the replica has operator_address, which the proxy does not support".to_owned(),
                    );
                }
                other => return Err(format!("unexpected gRPC status {other:?}")),
            }
            Ok((connection, report?))
        };
        let limit = match (attempt + 1).is_multiple_of(LONG_ATTEMPT_EVERY) {
            true => KEEPALIVE_TIMEOUT,
            false => FIRST_RESPONSE_TIMEOUT,
        };
        let opened = timeout(limit, Box::pin(open)).await;
        opened.map_err(|_| format!("no response within {limit:?}"))?
    }

    /// A round trip for which the replica needs neither its disk nor its peers.
    pub(crate) async fn ping(&self) -> Result<Response<Incoming>, Status> {
        self.call(HELLO_PATH, HeaderMap::new(), Body::empty()).await
    }

    /// The members' IP addresses are sent only in a stream's response headers, so each read opens a stream.
    pub(crate) async fn read_report(&self) -> Result<ReplicaReport, String> {
        let read = async {
            // `hurried` asks for updates without the delay that staggers them over many listeners.
            let request = Body::new(Full::new(grpc::encode(&WatchTopologyRequest {
                hurried: true,
                ..Default::default()
            })));
            let response = self.call(TOPOLOGY_PATH, HeaderMap::new(), request).await?;
            let headers = response.headers().clone();
            let message = grpc::responses(response)
                .next()
                .await
                .ok_or_else(grpc::server_stopped)??;
            Ok::<_, Status>((grpc::decode::<Topology>(&message)?, headers))
        };
        let (topology, headers) = read
            .await
            .map_err(|status| format!("cannot read the members: {}", status.message()))?;
        let cluster = ClusterId::from_bytes(&topology.cluster_id).filter(|_| !topology.members.is_empty());
        let member_ips = headers.get_all("quorate-member-ip").iter().filter_map(|hint| {
            let (address, ip) = hint.to_str().ok()?.split_once('=')?;
            Some((address.to_owned(), ip.parse().ok()?))
        });
        let members = topology.members.into_iter();
        Ok(ReplicaReport {
            cluster: cluster.ok_or("it is not part of a cluster yet")?,
            node: topology.node_id,
            members: members
                .map(|member| (member.client_address, member.node_id))
                .collect(),
            member_ips: member_ips.collect(),
        })
    }

    /// Whenever the connection falls silent, pings it and starts `check`. Returns the result of the first
    /// check that ends before the silence does.
    pub(crate) async fn when_silent<F: Future>(
        &self,
        is_in_use: impl Fn() -> bool,
        clients: impl Fn() -> i64,
        check: impl Fn() -> F,
    ) -> F::Output {
        loop {
            let is_idle = timeout(PING_AFTER_IDLE, self.activity.expects_response())
                .await
                .is_err();
            if is_idle && !is_in_use() {
                self.activity.expects_response().await;
            }
            let bytes_read = self.activity.bytes_read();
            // An idle connection writes too, when it acknowledges a ping of the replica.
            sleep(idle_interval(PING_AFTER_WRITE, clients())).await;
            if self.activity.bytes_read() > bytes_read {
                continue;
            }
            // Keep one ping open however slow the link is, because a replica limits cancelled calls.
            let mut ping = pin!(self.ping());
            loop {
                tokio::select! {
                    biased;
                    _ = &mut ping => break,
                    () = self.activity.progress() => {}
                    result = check() => return result,
                }
            }
            if self.is_closed() {
                return std::future::pending().await;
            }
        }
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
