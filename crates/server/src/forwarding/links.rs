//! The connections over which this replica forwards calls: one for each other member, dialled at first use.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Shared, join};
use h2::Ping;
use h2::client::{Builder, SendRequest};
use hyper::body::Bytes;
use parking_lot::Mutex;
use quorate_host::http2::FORWARDING;
use quorate_host::{BoxFuture, KeepaliveStream};
use quorate_replica::Replica;
use quorate_types::NodeId;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tower::BoxError;

use crate::lifecycle::Lifecycle;
use crate::limits::{CLIENT_HEADER_BYTES_MAX, FORWARDED_CALLS_MAX, PING_INTERVAL};

const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
// All streams together cannot fill the connection's window, so unread streams block no other.
const _: () = assert!(FORWARDED_CALLS_MAX * FORWARDING.stream_window < FORWARDING.connection_window);
/// Above what a client can send, so that no client's headers end the shared connection.
pub(super) const LINK_HEADER_BYTES_MAX: u32 = 2 * CLIENT_HEADER_BYTES_MAX;

pub(super) type Link = SendRequest<Bytes>;
type Dial = Shared<BoxFuture<'static, Result<Link, String>>>;

pub(super) struct Links {
    replica: Replica,
    lifecycle: Lifecycle,
    runtime: Handle,
    dials: Mutex<BTreeMap<NodeId, Dial>>,
}

impl Links {
    pub(super) fn new(replica: Replica, lifecycle: Lifecycle) -> Self {
        Self {
            replica,
            lifecycle,
            runtime: Handle::current(),
            dials: Mutex::default(),
        }
    }

    /// Concurrent callers share one dial. The error is the reason in words.
    pub(super) fn to(&self, node: NodeId) -> Dial {
        let mut dials = self.dials.lock();
        let is_open = |link: Link| link.ready().now_or_never().is_none_or(|ready| ready.is_ok());
        dials.retain(|_, dial| {
            dial.clone()
                .now_or_never()
                .is_none_or(|ended| ended.is_ok_and(is_open))
        });
        dials.entry(node).or_insert_with(|| self.start_dial(node)).clone()
    }

    fn start_dial(&self, node: NodeId) -> Dial {
        let (replica, (report, dialled)) = (self.replica.clone(), oneshot::channel());
        let running = async move {
            match timeout(DIAL_TIMEOUT, connect(replica, node)).await {
                Ok(Ok((link, connection))) => {
                    let _ = report.send(Ok(link));
                    connection.await;
                }
                Ok(Err(error)) => _ = report.send(Err(error.to_string())),
                Err(_) => _ = report.send(Err(format!("no connection within {DIAL_TIMEOUT:?}"))),
            }
        };
        let running = self.lifecycle.abort.clone().run_until_cancelled_owned(running);
        self.lifecycle.tasks.spawn_on(running, &self.runtime);
        let stopped = |_| Err("this replica has stopped".to_owned());
        dialled
            .map(move |result| result.unwrap_or_else(stopped))
            .boxed()
            .shared()
    }
}

async fn connect(replica: Replica, node: NodeId) -> Result<(Link, BoxFuture<'static, ()>), BoxError> {
    let stream = replica.dial_for_calls(node).await?;
    let socket = stream.socket();
    let stream = KeepaliveStream::new(stream, socket, PING_INTERVAL, || PING_INTERVAL);
    let (link, mut connection) = Builder::new()
        .initial_window_size(FORWARDING.stream_window)
        .initial_connection_window_size(FORWARDING.connection_window)
        .max_header_list_size(LINK_HEADER_BYTES_MAX)
        .max_local_error_reset_streams(FORWARDING.error_resets_max)
        .handshake(stream)
        .await?;
    let mut pings = connection
        .ping_pong()
        .expect("a new connection has its handle for pings");
    let pinging = async move {
        while pings.ping(Ping::opaque()).await.is_ok() {
            sleep(PING_INTERVAL).await;
        }
    };
    Ok((link, join(connection, pinging).map(drop).boxed()))
}
