//! Starts and stops the etcd API proxy, and serves its connections. The proxy can run its client as a child
//! process. *Fencing* suspends that child before any of its leases can expire.

use std::convert::Infallible;
use std::error::Error as _;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use quorate_host::http2::{CLIENT_PORT, PENDING_RESETS_MAX};
use quorate_host::{
    BoxFuture, KeepaliveStream, Listener, Network, PING_TIMEOUT_OFF, Stream, Tcp, open_files_max,
};
use quorate_server::{Protocol, accept, detect_protocol, mesh};
use quorate_tls::{ClientFiles, ClientTls};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::body::Body;

use crate::budget::MemoryBudget;
use crate::client::{Client, ProxyState};
use crate::client_activity::ClientActivity;
use crate::fence::Fence;
use crate::leases::ChildLeases;
use crate::limits::{
    CALLS_MAX, CONNECTIONS_MAX, HTTP_CONNECTIONS_MAX, REQUEST_BUDGET_BYTES, RESPONSE_BUDGET_BYTES,
    idle_interval,
};
use crate::metrics::Metrics;
use crate::replicas::ReplicaMonitor;
use crate::request_ids::RequestIdAllocator;
use crate::tokens::TokenRenewer;
use crate::upstream::{Cluster, Upstream};
use crate::{probe, routes, seeds};

/// The shortest HTTP/2 ping interval, and the ping timeout for a client under the lease policy, as at a replica.
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// The ping timeout for all other clients. It matches etcd's default keepalive interval.
const DEFAULT_PING_TIMEOUT: Duration = Duration::from_secs(2 * 3_600);
const HTTP1_IDLE_MAX: Duration = Duration::from_secs(600);
const HTTP1_HEAD_BYTES_MAX: usize = 16 << 10;
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Sockets per client: from the client, to the current replica, and to the previous replica after a switch.
const FILES_PER_CLIENT: usize = 3;

/// The settings of a proxy.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The `host:port` for clients.
    pub listen: String,
    /// A further `host:port` that serves only probes and metrics.
    pub http: Option<String>,
    /// The `host:port` of some replicas.
    pub seeds: Vec<String>,
    /// TLS to the replicas.
    pub tls: Option<ClientFiles>,
    /// Whether the proxy serves a child process, for which [`Proxy::revoke_child_leases`] will be called.
    pub has_child_process: bool,
    /// If set, enables fencing with this TTL (whole seconds). The caller must call [`Proxy::start_fence`].
    pub fence_ttl: Option<Duration>,
    /// With fencing: whether a suspension may last for ever.
    pub keep_suspended: bool,
    /// With fencing: the keys whose holder the child process can replace.
    pub standby_for: Vec<String>,
}

/// Why a proxy did not start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A TLS file cannot be used.
    #[error("{0}")]
    Tls(String),
    /// An address cannot be bound.
    #[error("cannot listen on {0}: {1}")]
    Listen(String, #[source] io::Error),
}

/// A running proxy. It needs a current-thread runtime, so that when a client disconnects, the tasks of its
/// connections to replicas learn of the disconnect before they send anything more.
pub struct Proxy {
    shared: Arc<ProxyState>,
    /// Aborted when the proxy is dropped.
    background: JoinSet<()>,
}

impl Proxy {
    /// Listens, and connects to the cluster in the background.
    pub fn start(settings: Settings) -> BoxFuture<'static, Result<Self, Error>> {
        Self::start_on(Arc::new(Tcp), settings)
    }

    /// Like [`Self::start`], on a network that may be simulated.
    pub fn start_on(
        network: Arc<dyn Network>,
        settings: Settings,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(Self::launch(network, settings))
    }

    async fn launch(plain: Arc<dyn Network>, settings: Settings) -> Result<Self, Error> {
        let mut background = JoinSet::new();
        let mut network = Arc::clone(&plain);
        if let Some(files) = &settings.tls {
            let tls = ClientTls::load(files);
            let tls =
                tls.map_err(|error| Error::Tls(format!("--{}: {}", error.file().setting(), error.line())))?;
            network = tls.network(network);
            background.spawn(tls.reload_forever());
        }
        let (listener, address) = listen(&*plain, &settings.listen).await?;
        let metrics = Arc::new(Metrics::default());
        let network = quorate_host::continue_slow_dials(network);
        let replicas = Arc::new(ReplicaMonitor::new(network, settings.seeds, Arc::clone(&metrics)));
        background.spawn(probe::probe_all(Arc::clone(&replicas)));
        background.spawn(seeds::follow(Arc::clone(&replicas)));
        let upstream = Arc::new(Upstream::for_proxy(Arc::new(Cluster {
            replicas,
            request_ids: RequestIdAllocator::new(),
            response_budget: MemoryBudget::new(RESPONSE_BUDGET_BYTES),
            metrics: Arc::clone(&metrics),
        })));
        let shared = Arc::new(ProxyState {
            address,
            tokens: Arc::new(TokenRenewer::new(Arc::clone(&upstream))),
            fence: (settings.fence_ttl).map(|ttl| {
                Arc::new(Fence::new(
                    ttl,
                    settings.keep_suspended,
                    settings.standby_for,
                    Arc::clone(&upstream),
                ))
            }),
            upstream,
            child_leases: settings.has_child_process.then(ChildLeases::default),
            request_budget: MemoryBudget::new(REQUEST_BUDGET_BYTES),
            call_permits: Arc::new(Semaphore::new(CALLS_MAX as usize)),
            metrics,
            stopping: CancellationToken::new(),
            tasks: TaskTracker::new(),
        });
        if let Some(http) = &settings.http {
            let ((listener, _), shared) = (listen(&*plain, http).await?, Arc::clone(&shared));
            let stop = shared.stopping.clone();
            let serve = move |stream| serve_probes(Arc::clone(&shared), stream);
            background.spawn(accept(
                listener,
                HTTP_CONNECTIONS_MAX,
                TaskTracker::new(),
                stop,
                serve,
            ));
        }
        let files = open_files_max().saturating_sub(2 * HTTP_CONNECTIONS_MAX);
        let connections_max = (files / FILES_PER_CLIENT).clamp(1, CONNECTIONS_MAX);
        let (tasks, stop, served) = (shared.tasks.clone(), shared.stopping.clone(), Arc::clone(&shared));
        let serve = move |stream| serve_until_cluster_changes(Arc::clone(&served), stream).boxed();
        background.spawn(accept(listener, connections_max, tasks, stop, serve));
        tracing::info!(address = shared.address, "serving the etcd API");
        Ok(Self { shared, background })
    }

    /// Starts the fence, and returns the period at whose start the caller must suspend the child process, and at
    /// whose end it must kill it. That is `None` without `fence_ttl` or leases. `is_stopped` reports whether a
    /// signal has stopped the child.
    pub fn start_fence(&mut self, is_stopped: fn() -> bool) -> watch::Receiver<Option<Range<Instant>>> {
        let Some(fence) = &self.shared.fence else {
            return watch::channel(None).1;
        };
        self.background.spawn(Arc::clone(fence).run(is_stopped));
        self.background.spawn(Arc::clone(fence).kill_at_cluster_change());
        self.background.spawn(Arc::clone(fence).report_standby());
        fence.suspensions()
    }

    /// Revokes the leases of the child process, which has exited. It gives up after a few seconds.
    pub fn revoke_child_leases(&self) -> BoxFuture<'_, ()> {
        if let Some(fence) = &self.shared.fence {
            fence.on_program_exited();
        }
        Box::pin(async move {
            if let Some(leases) = &self.shared.child_leases
                && timeout(STOP_TIMEOUT, leases.revoke_all(&self.shared.upstream))
                    .await
                    .is_err()
            {
                tracing::warn!("timed out revoking the leases of the program");
            }
        })
    }

    /// Closes the listener, finishes the calls in flight, and ends the streams without expiring any lease.
    pub async fn stop(self) {
        self.shared.stopping.cancel();
        self.shared.tasks.close();
        if timeout(STOP_TIMEOUT, self.shared.tasks.wait()).await.is_err() {
            tracing::info!("some client connections did not close in time");
        }
    }
}

async fn listen(network: &dyn Network, address: &str) -> Result<(Listener, String), Error> {
    let failed = |error| Error::Listen(address.to_owned(), error);
    let listener = network.listen(address).await.map_err(failed)?;
    let bound = listener.local_address().map_err(failed)?;
    Ok((listener, bound))
}

fn http1_builder() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(HTTP1_IDLE_MAX)
        .max_buf_size(HTTP1_HEAD_BYTES_MAX)
        // Match etcd's header case, for clients that compare `Transfer-Encoding` literally.
        .title_case_headers(true)
        .auto_date_header(false);
    builder
}

async fn serve_probes(shared: Arc<ProxyState>, stream: Stream) {
    let service = service_fn(move |request| {
        let page = routes::health_or_metrics_page(&shared, request.uri().path());
        std::future::ready(Ok::<_, Infallible>(page.unwrap_or_else(routes::not_found)))
    });
    let connection = http1_builder()
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);
    let _ = timeout(PROBE_TIMEOUT, connection).await;
}

/// Closes the connection when the cluster id changes, so that the client notices as it would without a proxy.
async fn serve_until_cluster_changes(shared: Arc<ProxyState>, stream: Stream) {
    shared.metrics.connections.inc();
    tokio::select! {
        biased;
        () = shared.upstream.cluster.replicas.cluster_changed() => {}
        () = serve_client(Arc::clone(&shared), stream) => {}
    }
    shared.metrics.connections.dec();
}

struct ClientService(Arc<Client>);

impl Service<Request<Incoming>> for ClientService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let is_write = mesh::is_etcd_write(request.uri().path());
        let response = routes::handle(Arc::clone(&self.0), request);
        Box::pin(response.map(move |response| match is_write {
            true => Ok(mesh::protect_etcd_write(response)),
            false => Ok(response),
        }))
    }
}

async fn serve_client(shared: Arc<ProxyState>, stream: Stream) {
    let socket = stream.socket();
    let Some(Some((protocol, stream))) = shared.stopping.run_until_cancelled(detect_protocol(stream)).await
    else {
        return;
    };
    let upstream = Upstream::new(Arc::clone(&shared.upstream.cluster));
    let disconnect = upstream.disconnect.clone();
    let activity = Arc::new(ClientActivity::default());
    let client = Arc::new(Client {
        shared: Arc::clone(&shared),
        upstream,
        activity: Arc::clone(&activity),
    });
    let (service, stopping) = (ClientService(client), &shared.stopping);
    let ping_timed_out = match protocol {
        Protocol::Http1 => {
            let mut connection = Box::pin(http1_builder().serve_connection(TokioIo::new(stream), service));
            let _ = run(connection.as_mut(), stopping, |connection| {
                connection.graceful_shutdown()
            })
            .await;
            false
        }
        Protocol::Http2 => {
            let clients = shared.metrics.connections.get();
            // `KeepaliveStream` enforces the ping timeout instead of hyper, and adds at least 400 ms to it.
            let ping_every = shared
                .fence
                .as_ref()
                .map_or(idle_interval(PING_INTERVAL, clients), |fence| {
                    fence.ping_interval()
                });
            let counted = Arc::clone(&activity);
            let stream = InspectReader::new(stream, move |_| counted.count_read());
            let ping_timeout = move || {
                if activity.is_under_lease_policy.load(Ordering::Relaxed) {
                    PING_INTERVAL
                } else {
                    DEFAULT_PING_TIMEOUT
                }
            };
            let io = TokioIo::new(KeepaliveStream::new(stream, socket, ping_every, ping_timeout));
            let connection = http2::Builder::new(TokioExecutor::new())
                .timer(TokioTimer::new())
                .auto_date_header(false)
                // Exceed `CALLS_MAX`, so that an excess call is rejected instead of queued in the client.
                .max_concurrent_streams(2 * CALLS_MAX)
                .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
                .max_local_error_reset_streams(CLIENT_PORT.error_resets_max)
                .initial_stream_window_size(CLIENT_PORT.stream_window)
                .initial_connection_window_size(CLIENT_PORT.connection_window)
                .keep_alive_interval(ping_every)
                .keep_alive_timeout(PING_TIMEOUT_OFF)
                .serve_connection(io, service);
            let mut connection = Box::pin(connection);
            let ended = run(connection.as_mut(), stopping, |connection| {
                connection.graceful_shutdown()
            })
            .await;
            ended.is_err_and(|error| {
                let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
                cause.is_some_and(|cause| cause.kind() == io::ErrorKind::TimedOut)
            })
        }
    };
    // End this client's connections to the replicas, so that they learn of its death. Skip that during
    // shutdown, when the client is still alive.
    if !stopping.is_cancelled() {
        disconnect.trigger(ping_timed_out);
    }
}

/// Runs a connection to its end, and shuts it down when the proxy stops.
async fn run<C: Future>(
    mut connection: Pin<&mut C>,
    stopping: &CancellationToken,
    shut_down: impl FnOnce(Pin<&mut C>),
) -> C::Output {
    tokio::select! {
        ended = &mut connection => return ended,
        () = stopping.cancelled() => shut_down(connection.as_mut()),
    }
    connection.await
}
