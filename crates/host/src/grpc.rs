//! Adapters that run tonic over a [`Network`]: a connector, and a stream of accepted connections.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use http::Uri;
use hyper_util::rt::TokioIo;
use tonic::transport::server::Connected;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use crate::diagnosis::{DiagnosticStream, LastReadError};
use crate::http2;
use crate::keepalive::{KeepaliveStream, PING_TIMEOUT_OFF, TrafficCounter};
use crate::network::{Listener, Network, Stream};

/// The endpoint for `host:port`, with the settings that all Quorate channels share.
///
/// HTTP/2 pings detect dead connections, because by default tonic waits forever on a half-open one. Fails if
/// the address is not valid in a URI.
pub fn channel_endpoint(
    address: &str,
    connect_timeout: Duration,
) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(connect_timeout)
        .tcp_nodelay(true)
        .initial_stream_window_size(http2::CHANNEL.stream_window)
        .initial_connection_window_size(http2::CHANNEL.connection_window)
        .http2_max_local_error_reset_streams(http2::CHANNEL.error_resets_max)
        .http2_keep_alive_interval(Duration::from_secs(2))
        .keep_alive_timeout(Duration::from_secs(2))
        .keep_alive_while_idle(true))
}

/// Connects a channel through `network`. The channel reconnects after each connection loss. Fails if the
/// first connection attempt fails.
pub async fn connect(
    endpoint: &Endpoint,
    network: Arc<dyn Network>,
) -> Result<Channel, tonic::transport::Error> {
    let connector = service_fn(move |uri| dial(Arc::clone(&network), uri, LastReadError::default()));
    endpoint.connect_with_connector(connector).await
}

/// Returns a channel that dials through `network` on first use, and after each lost connection.
#[must_use]
pub fn connect_lazy(endpoint: &Endpoint, network: Arc<dyn Network>) -> Channel {
    let last_error = LastReadError::default();
    let connector = service_fn(move |uri| dial(Arc::clone(&network), uri, last_error.clone()));
    endpoint.connect_with_connector_lazy(connector)
}

/// Like [`connect_lazy`], for links that may be slow: [`KeepaliveStream`] replaces hyper's ping timeout, so a
/// ping that waits behind data does not end the connection. Read errors are recorded in `last_error`.
/// The caller must limit the wait for the server's first byte.
///
/// The channel dials only once. A second connection could reach another server than the caller has verified.
#[must_use]
pub fn connect_lazy_with_keepalive(
    endpoint: Endpoint,
    network: Arc<dyn Network>,
    last_error: &LastReadError,
    ping_after: Duration,
    ping_timeout: Duration,
) -> (Channel, TrafficCounter) {
    let traffic = TrafficCounter::default();
    let (last_error, counted) = (last_error.clone(), traffic.clone());
    let mut network = Some(network);
    let connector = service_fn(move |uri| {
        let (network, last_error, traffic) = (network.take(), last_error.clone(), counted.clone());
        async move {
            let network = network
                .ok_or_else(|| io::Error::new(io::ErrorKind::NotConnected, "the connection closed"))?;
            let stream = dial_uri(&*network, &uri).await?;
            let socket = stream.socket();
            let stream = DiagnosticStream::new(stream, last_error);
            let stream = KeepaliveStream::new(stream, socket, ping_after, move || ping_timeout);
            Ok::<_, io::Error>(TokioIo::new(
                stream.starting_at_first_read().with_traffic(traffic),
            ))
        }
    });
    let endpoint = endpoint
        .http2_keep_alive_interval(ping_after)
        .keep_alive_timeout(PING_TIMEOUT_OFF);
    (endpoint.connect_with_connector_lazy(connector), traffic)
}

async fn dial(
    network: Arc<dyn Network>,
    uri: Uri,
    last_error: LastReadError,
) -> io::Result<TokioIo<DiagnosticStream>> {
    let stream = dial_uri(&*network, &uri).await?;
    Ok(TokioIo::new(DiagnosticStream::new(stream, last_error)))
}

async fn dial_uri(network: &dyn Network, uri: &Uri) -> io::Result<Stream> {
    let authority = uri
        .authority()
        .ok_or_else(|| io::Error::other("the address has no host"))?;
    network.dial(authority.as_str()).await
}

/// The connections that `listener` accepts. A failed accept, for example with too many open files, yields an
/// error and does not end the stream.
pub fn incoming(listener: Listener) -> impl stream::Stream<Item = io::Result<Stream>> {
    stream::unfold(listener, |mut listener| async move {
        let accepted = listener.accept().await;
        Some((accepted, listener))
    })
}

impl Connected for Stream {
    type ConnectInfo = ();

    fn connect_info(&self) -> Self::ConnectInfo {}
}
