//! Serves the calls that other members forward. It has only the client port's gRPC routes, and never forwards.

use std::convert::Infallible;
use std::pin::pin;

use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_host::http2::FORWARDING;
use quorate_host::{KeepaliveStream, PING_TIMEOUT_OFF, Stream};
use quorate_replica::Replica;
use quorate_types::{Member, NodeId};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;
use tonic::body::Body;

use super::envelope;
use super::links::LINK_HEADER_BYTES_MAX;
use crate::lifecycle::StreamExecutor;
use crate::limits::{FORWARDED_CALLS_MAX, PING_INTERVAL};
use crate::metrics::MeteredRoutes;

/// More than a cluster has members.
const PENDING_CONNECTIONS_MAX: usize = 32;

#[derive(Clone)]
pub(crate) struct Receiver {
    pub(crate) replica: Replica,
    pub(crate) routes: MeteredRoutes,
    pub(crate) client_tasks: TaskTracker,
    pub(crate) draining: CancellationToken,
    pub(crate) abort: CancellationToken,
}

impl Receiver {
    pub(crate) async fn run(self) {
        let (sender, mut connections) = mpsc::channel(PENDING_CONNECTIONS_MAX);
        self.replica.accept_call_connections(sender);
        while let Some(Some((from, stream))) = self.draining.run_until_cancelled(connections.recv()).await {
            self.client_tasks.spawn(self.clone().serve(from, stream));
        }
    }

    async fn serve(self, from: NodeId, stream: Stream) {
        let socket = stream.socket();
        let stream = KeepaliveStream::new(stream, socket, PING_INTERVAL, || PING_INTERVAL);
        let executor = StreamExecutor {
            tasks: self.client_tasks,
            open_streams: TaskTracker::new(),
        };
        let routes = self.routes;
        let connection = Builder::new(executor)
            .timer(TokioTimer::new())
            .auto_date_header(false)
            // A cancelled call frees its place at the sender before it does here.
            .max_concurrent_streams(2 * FORWARDED_CALLS_MAX)
            // Many clients share this connection, and may cancel any number of calls.
            .max_pending_accept_reset_streams(usize::MAX)
            .max_local_error_reset_streams(FORWARDING.error_resets_max)
            .max_header_list_size(LINK_HEADER_BYTES_MAX)
            .initial_stream_window_size(FORWARDING.stream_window)
            .initial_connection_window_size(FORWARDING.connection_window)
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT_OFF)
            .serve_connection(
                TokioIo::new(stream),
                service_fn(move |request| respond(routes.clone(), request)),
            );
        let (mut connection, mut members) = (pin!(connection), self.replica.members());
        let is_removed = |members: &Vec<Member>| members.iter().all(|member| member.node != from);
        tokio::select! {
            biased;
            _ = members.wait_for(is_removed) => return,
            () = self.draining.cancelled() => {}
            _ = &mut connection => return,
        }
        connection.as_mut().graceful_shutdown();
        self.abort.run_until_cancelled(connection).await;
    }
}

async fn respond(
    routes: MeteredRoutes,
    mut request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    let Some(client) = envelope::open(&mut request) else {
        return Ok(Status::unimplemented("the forwarded call names no method").into_http());
    };
    let keep_client = move |frame| {
        let _ends_with_the_response = &client;
        frame
    };
    Ok(routes
        .call(request)
        .await
        .map(|body| Body::new(body.map_frame(keep_client))))
}
