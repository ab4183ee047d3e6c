//! The server's lifecycle: start, drain and close.
//!
//! [`Server::drain`] ends streams so that their clients move to another replica, and gives calls a bounded
//! time to finish. [`Server::close`] joins every task that the server started, including those of individual
//! calls. A misbehaving client loses only its own connection. The `quorate` crate decides the shutdown order
//! of the process.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_host::http2::{CLIENT_PORT, PENDING_RESETS_MAX};
use quorate_host::{Listener, PING_TIMEOUT_OFF, ServedConnection, Stream, open_files_max};
use quorate_replica::Replica;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::service::Routes;

use crate::accept::{ConnectionLimits, accept, accept_with_permits};
use crate::admission::{Admission, Logins};
use crate::audience::{Audience, Entrance};
use crate::connection_end::{EndRecordingStream, classify};
use crate::console::{Console, ConsoleSources};
use crate::environment::{Environment, PoolListings, SessionStreamLookup};
use crate::forwarding::{Forwarder, Receiver};
use crate::keepalive::Keepalive;
use crate::lifecycle::{LEAVE_WINDOW_MAX, Lifecycle, StreamExecutor};
use crate::limits::{
    CLIENT_HEADER_BYTES_MAX, CLIENT_HEADERS_MAX, CLIENT_HTTP1_IDLE_MAX, GOAWAY_AGE_MIN,
    STREAMS_PER_CONNECTION_MAX,
};
use crate::linger::Linger;
use crate::metrics::MeteredRoutes;
use crate::preface::{self, Protocol};
use crate::streams::ConnectionService;
use crate::{access, health, http};

/// How long [`Server::close`] waits for cancelled tasks.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The server's listening sockets.
pub struct Listeners {
    /// For gRPC and etcd's HTTP API.
    pub clients: Listener,
    /// With this listener, `clients` serves only what workers need.
    pub operators: Option<Listener>,
    /// For probes, metrics and the console. `None` if the HTTP port is disabled.
    pub http: Option<Listener>,
}

/// Settings of a server.
#[derive(Debug, Clone)]
pub struct Options {
    /// The runtime that serves clients and their streams. `None` selects the runtime that starts the server.
    pub runtime: Option<Handle>,
    /// How long [`Server::drain`] waits for calls to end.
    pub drain_timeout: Duration,
    /// When the connection of a silent client is closed.
    pub keepalive: Keepalive,
}

impl Default for Options {
    /// Drains for five seconds. A slower call is waiting for a leader, and can be retried elsewhere.
    fn default() -> Self {
        Self {
            runtime: None,
            drain_timeout: Duration::from_secs(5),
            keepalive: Keepalive::default(),
        }
    }
}

/// The services that the caller of [`Server::start`] provides for the client port.
pub struct Services {
    /// All gRPC routes.
    pub routes: Routes,
    /// Tells the console which workers are connected.
    pub session_stream_lookup: SessionStreamLookup,
    /// Gives the console the items and workers of pools.
    pub pool_listings: Arc<dyn PoolListings>,
}

/// A running server. Dropping it ends its tasks without waiting for them.
#[derive(Debug)]
pub struct Server {
    options: Options,
    lifecycle: Lifecycle,
    /// Stops new connections and new calls.
    draining: CancellationToken,
    /// The tasks of client connections.
    clients: TaskTracker,
}

impl Server {
    /// Serves `replica` on `listeners`. `services` gets the routes of gRPC health and reflection, and adds
    /// its own to them. The forwarder makes calls from within the process.
    /// Must be called within a tokio runtime.
    #[must_use]
    pub fn start(
        replica: Replica,
        listeners: Listeners,
        options: Options,
        environment: Environment,
        services: impl FnOnce(&Lifecycle, Routes) -> Services,
    ) -> (Self, Forwarder) {
        let runtime = options.runtime.clone();
        let entered = runtime.as_ref().map(Handle::enter);
        let server = Self {
            options,
            lifecycle: Lifecycle::default(),
            draining: CancellationToken::new(),
            clients: TaskTracker::new(),
        };
        let Lifecycle {
            leaving,
            leavers: _,
            stopping,
            abort,
            tasks,
        } = &server.lifecycle;
        tasks.spawn(end_streams_on_fault(replica.clone(), stopping.clone()));
        let program = &environment.program;
        let services = services(
            &server.lifecycle,
            health::routes(replica.clone(), stopping.clone(), &program.descriptors),
        );
        let program_services: Arc<[_]> = program.services.as_slice().into();
        let logins = environment.logins.clone();
        let admission = logins.clone().map(|logins| Admission {
            logins,
            program_services: Arc::clone(&program_services),
            public_services: program.public_services.as_slice().into(),
        });
        let routes = match &admission {
            Some(admission) => admission.guard(services.routes),
            None => services.routes,
        };
        let routes = MeteredRoutes::new(
            routes.prepare(),
            Arc::clone(&environment.requests),
            &program.services,
            &program.descriptors,
        );
        let (requests, logged, stop) = (Arc::clone(&environment.requests), replica.clone(), abort.clone());
        tasks.spawn(async move { requests.run(&logged, stop).await });
        let limits = ConnectionLimits::for_open_file_limit(open_files_max());
        let permits = Arc::new(Semaphore::new(limits.clients));
        let environment = Arc::new(environment);
        let (console, console_task) = Console::new(ConsoleSources {
            replica: replica.clone(),
            routes: routes.clone(),
            session_stream_lookup: services.session_stream_lookup,
            pool_listings: services.pool_listings,
            environment: Arc::clone(&environment),
            listener: listeners.http.as_ref().and_then(|http| http.local_address().ok()),
        });
        tasks.spawn(abort.clone().run_until_cancelled_owned(console_task));
        let forwarder = Forwarder::new(replica.clone(), routes.clone(), admission, &server.lifecycle);
        let receiver = Receiver {
            replica: replica.clone(),
            routes: routes.clone(),
            client_tasks: server.clients.clone(),
            draining: server.draining.clone(),
            abort: abort.clone(),
        };
        tasks.spawn(receiver.run());
        let routers = http::routers(replica, routes.clone(), environment, console);
        let serve_port = |listener, audience, http_routes| {
            let reserved = match audience {
                Audience::Workers(_) => limits.operators_only(),
                _ => 0,
            };
            let entrance = Entrance {
                audience,
                forwarder: forwarder.clone(),
                program_services: Arc::clone(&program_services),
            };
            let connections = ConnectionHandler {
                routes: routes.clone(),
                entrance: Some(Arc::new(entrance)),
                http_routes,
                logins: logins.clone(),
                streams_max: STREAMS_PER_CONNECTION_MAX,
                keepalive: server.options.keepalive,
                client_tasks: server.clients.clone(),
                draining: server.draining.clone(),
                abort: abort.clone(),
            };
            let serve = move |stream| connections.clone().serve(stream);
            let (clients, leaving) = (server.clients.clone(), leaving.clone());
            let permits = Arc::clone(&permits);
            tasks.spawn(accept_with_permits(
                listener, permits, reserved, clients, leaving, serve,
            ));
        };
        match listeners.operators {
            None => serve_port(listeners.clients, Audience::Everyone, routers.client_port),
            Some(operators) => {
                let workers = Audience::Workers(routes.failing_with(access::denial));
                serve_port(listeners.clients, workers, routers.workers_only);
                serve_port(operators, Audience::Operators, routers.client_port);
            }
        }
        // Serve the HTTP port outside the client runtime, so that probes respond under any client load.
        drop(entered);
        if let Some(listener) = listeners.http {
            let aborted = abort.clone();
            let serve = move |stream| http::serve(stream, routers.http_port.clone(), aborted.clone());
            tasks.spawn(accept(listener, limits.http, tasks.clone(), abort.clone(), serve));
        }
        (server, forwarder)
    }

    /// Stops accepting clients, ends their streams so that they move to another replica, and waits up to
    /// [`Options::drain_timeout`] for their calls to finish. The HTTP port keeps running.
    pub async fn drain(&self) {
        self.lifecycle.leaving.cancel();
        self.lifecycle.leavers.close();
        // The end of all streams sends the rest away.
        let _ = timeout(LEAVE_WINDOW_MAX, self.lifecycle.leavers.wait()).await;
        self.lifecycle.stopping.cancel();
        self.draining.cancel();
        self.clients.close();
        if timeout(self.options.drain_timeout, self.clients.wait())
            .await
            .is_err()
        {
            tracing::info!(
                tasks = self.clients.len(),
                "some client requests did not finish within the drain timeout"
            );
        }
    }

    /// Aborts whatever is still running, and waits for the server's tasks to end.
    pub async fn close(self) {
        self.lifecycle.leaving.cancel();
        self.lifecycle.stopping.cancel();
        self.draining.cancel();
        self.lifecycle.abort.cancel();
        self.clients.close();
        self.lifecycle.tasks.close();
        let ended = async {
            self.clients.wait().await;
            self.lifecycle.tasks.wait().await;
        };
        if timeout(JOIN_TIMEOUT, ended).await.is_err() {
            let tasks = self.clients.len() + self.lifecycle.tasks.len();
            tracing::warn!(tasks, "some server tasks did not stop in time");
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.lifecycle.leaving.cancel();
        self.lifecycle.stopping.cancel();
        self.draining.cancel();
        self.lifecycle.abort.cancel();
    }
}

/// Ends all streams after a fatal error, so that clients go elsewhere. Status requests are still served.
async fn end_streams_on_fault(replica: Replica, stopping: CancellationToken) {
    let mut fault = replica.fault();
    tokio::select! {
        faulted = fault.wait_for(Option::is_some) => if faulted.is_ok() {
            stopping.cancel();
        },
        () = stopping.cancelled() => {}
    }
}

#[derive(Clone)]
struct ConnectionHandler {
    routes: MeteredRoutes,
    entrance: Option<Arc<Entrance>>,
    http_routes: Router,
    logins: Option<Arc<dyn Logins>>,
    streams_max: u32,
    keepalive: Keepalive,
    client_tasks: TaskTracker,
    draining: CancellationToken,
    abort: CancellationToken,
}

impl ConnectionHandler {
    async fn serve(self, stream: Stream) {
        let served = ServedConnection::new(stream.remote());
        let (handshake, socket) = (stream.handshake().unwrap_or_default(), stream.socket());
        let detected = tokio::select! {
            detected = preface::detect_protocol(stream) => detected,
            () = self.draining.cancelled() => None,
        };
        let Some((protocol, stream)) = detected else {
            return;
        };
        let open_streams = TaskTracker::new();
        let service = ConnectionService {
            routes: self.routes.clone(),
            entrance: self.entrance.clone(),
            http_routes: self.http_routes.clone(),
            connection: served.connection(),
            is_encrypted: handshake.has_ended(),
            certificate_name: handshake.certificate_name().cloned(),
            token: (self.logins.as_ref().zip(handshake.login()))
                .and_then(|(logins, login)| logins.token_of(login)),
            open_streams: open_streams.clone(),
            streams_max: self.streams_max as usize,
            linger: matches!(protocol, Protocol::Http2)
                .then(|| Linger::new(self.client_tasks.clone(), self.draining.clone())),
        };
        let (ended, recorder) = match protocol {
            Protocol::Http1 => {
                let (stream, recorder) = EndRecordingStream::new(stream);
                let connection = Box::pin(http1_builder().serve_connection(TokioIo::new(stream), service));
                let ended = self.run(connection, &served, |connection| connection.graceful_shutdown());
                (ended.await, recorder)
            }
            Protocol::Http2 => {
                let ping_interval = self.keepalive.ping_interval(self.client_tasks.len());
                let stream = self
                    .keepalive
                    .monitor(stream, socket, ping_interval, served.connection());
                let (stream, recorder) = EndRecordingStream::new(stream);
                let builder = self.http2_builder(open_streams, ping_interval);
                let connection = Box::pin(builder.serve_connection(TokioIo::new(stream), service));
                let ended = self.run(connection, &served, |connection| connection.graceful_shutdown());
                (ended.await, recorder)
            }
        };
        let Some((ended, was_shut_down)) = ended else {
            return;
        };
        let is_by_server = was_shut_down || self.draining.is_cancelled();
        // Publish why the connection ended, so that services can tell a client's crash from a shutdown.
        served.report_end(classify(recorder.end(), (&ended).into(), is_by_server));
        if let Err(error) = ended {
            tracing::debug!(%error, "a client connection broke");
        }
    }

    /// Runs a connection to its end, shutting it down gracefully on a drain or a requested GOAWAY. Returns
    /// its result and whether it was shut down, or `None` if it was aborted.
    async fn run<C: Future>(
        &self,
        mut connection: Pin<Box<C>>,
        served: &ServedConnection,
        shut_down: impl FnOnce(Pin<&mut C>),
    ) -> Option<(C::Output, bool)> {
        let (client, min_age_reached) = (served.connection(), sleep(GOAWAY_AGE_MIN));
        let goaway = async {
            client.go_away_requested().await;
            min_age_reached.await; // A requested GOAWAY waits until the connection is old enough.
        };
        tokio::select! {
            ended = &mut connection => return Some((ended, false)),
            () = self.draining.cancelled() => {}
            () = goaway => {}
        }
        shut_down(connection.as_mut());
        Some((self.abort.run_until_cancelled(connection).await?, true))
    }

    fn http2_builder(&self, open: TaskTracker, ping_interval: Duration) -> http2::Builder<StreamExecutor> {
        let mut builder = http2::Builder::new(StreamExecutor {
            tasks: self.client_tasks.clone(),
            open_streams: open,
        });
        builder
            .timer(TokioTimer::new())
            .auto_date_header(false)
            // Above `streams_max`, so that an excess call gets an error instead of waiting in the client.
            .max_concurrent_streams(2 * self.streams_max)
            .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
            .max_local_error_reset_streams(CLIENT_PORT.error_resets_max)
            .max_header_list_size(CLIENT_HEADER_BYTES_MAX)
            .initial_stream_window_size(CLIENT_PORT.stream_window)
            .initial_connection_window_size(CLIENT_PORT.connection_window)
            .keep_alive_interval(ping_interval)
            .keep_alive_timeout(PING_TIMEOUT_OFF);
        builder
    }
}

fn http1_builder() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(CLIENT_HTTP1_IDLE_MAX)
        .max_buf_size(CLIENT_HEADER_BYTES_MAX as usize)
        .max_headers(CLIENT_HEADERS_MAX)
        // A JSON response counts against a memory limit until its body is dropped. Without vectored writes,
        // hyper would copy the body and drop it before sending it.
        .writev(true)
        // Match etcd's header case, for clients that compare `Transfer-Encoding` literally.
        .title_case_headers(true)
        .auto_date_header(false);
    builder
}

#[cfg(test)]
mod tests {
    use quorate_host::{Network, Tcp, channel_endpoint, connect_lazy};
    use tonic::Code;
    use tonic_health::pb::HealthCheckRequest;
    use tonic_health::pb::health_client::HealthClient;

    use super::*;

    #[tokio::test]
    async fn a_call_beyond_the_stream_limit_is_rejected_until_a_stream_ends() {
        const TIMEOUT: Duration = Duration::from_secs(30);
        let mut listener = Tcp.listen("127.0.0.1:0").await.unwrap();
        let endpoint = channel_endpoint(&listener.local_address().unwrap(), TIMEOUT).unwrap();
        let (_reporter, health) = tonic_health::server::health_reporter();
        let tasks = TaskTracker::new();
        let connections = ConnectionHandler {
            routes: MeteredRoutes::new(
                Routes::new(health),
                Arc::new(crate::requests::RequestLog::new(Default::default())),
                &[],
                &[],
            ),
            entrance: None,
            http_routes: Router::new(),
            logins: None,
            streams_max: 3,
            keepalive: Keepalive::default(),
            client_tasks: tasks.clone(),
            draining: CancellationToken::new(),
            abort: CancellationToken::new(),
        };
        tokio::spawn(async move {
            let stream = listener.accept().await.unwrap();
            connections.serve(stream).await;
        });
        let mut client = HealthClient::new(connect_lazy(&endpoint, Arc::new(Tcp)));

        let mut streams = Vec::new();
        for _ in 0..3 {
            streams.push(client.watch(HealthCheckRequest::default()).await.unwrap());
        }
        let response = timeout(TIMEOUT, client.check(HealthCheckRequest::default())).await;
        let rejection = response.expect("the call is rejected at once").unwrap_err();
        assert_eq!(rejection.code(), Code::ResourceExhausted);
        assert!(rejection.message().contains("too many streams"), "{rejection}");

        streams.pop();
        let ended = async {
            while tasks.len() > 2 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(TIMEOUT, ended).await.expect("the stream ends");
        client.check(HealthCheckRequest::default()).await.unwrap();
    }

    #[tokio::test]
    async fn an_http1_body_is_not_dropped_until_it_is_sent() {
        use axum::body::{Body, Bytes};
        use tokio::io::{AsyncReadExt, AsyncWriteExt};

        let body: Arc<[u8]> = vec![0; 1 << 20].into();
        let unsent = Arc::downgrade(&body);
        let body = std::sync::Mutex::new(Some(Bytes::from_owner(body)));
        let respond = hyper::service::service_fn(move |_| {
            let body = Body::from(body.lock().unwrap().take().unwrap());
            async { Ok::<_, std::convert::Infallible>(hyper::Response::new(body)) }
        });
        let (mut client, server) = tokio::io::duplex(4_096);
        let io = TokioIo::new(quorate_host::Stream::new(server));
        tokio::spawn(http1_builder().serve_connection(io, respond));

        client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        client.read_exact(&mut vec![0; 1 << 16]).await.unwrap();
        assert_eq!(unsent.strong_count(), 1);
    }
}
