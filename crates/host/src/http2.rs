//! The HTTP/2 windows and limits of every server and client, checked against what the crate h2 tolerates.
//!
//! h2 does not only slow down a sender whose stream is not read. It charges each unread frame for the bytes that it
//! lacks to 256, and closes the connection when the charges exceed half of the connection's window. So that window
//! must be about a hundred times a stream's, for flow control to stop a stream of small messages first.

/// h2's estimate of the memory for one buffered frame.
const FRAME_COST_BYTES: u64 = 256;
/// An empty gRPC message.
const MESSAGE_BYTES_MIN: u64 = 5;
const WINDOW_BYTES_MAX: u32 = (1 << 31) - 1;

/// The settings of one end of a connection.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// What the other end may send on a stream before this end reads it.
    pub stream_window: u32,
    /// The same for all streams together.
    pub connection_window: u32,
    /// After this many streams that h2 has reset for an error, it closes the connection. The count never falls.
    pub error_resets_max: Option<usize>,
}

impl Settings {
    const fn new(stream_window: u32, connection_window: u32) -> Self {
        let unread_frames = stream_window as u64 / MESSAGE_BYTES_MIN;
        assert!(unread_frames * FRAME_COST_BYTES <= connection_window as u64 / 2);
        Self {
            stream_window,
            connection_window,
            error_resets_max: None,
        }
    }
}

/// The client ports of a replica and of the proxy. Anyone may connect there, so the windows bound what a client can
/// make the server buffer, and h2's limit on resets stays.
pub const CLIENT_PORT: Settings = Settings {
    error_resets_max: Some(1_024),
    ..Settings::new(512 << 10, 64 << 20)
};
/// The Rust client, and both ends of Raft's connections.
pub const CHANNEL: Settings = Settings::new(4 << 20, 512 << 20);
/// The proxy's connection to a replica. Many stalled watches fit, so that they do not block keepalives.
pub const PROXY_UPSTREAM: Settings = Settings::new(256 << 10, 64 << 20);
/// Both ends of the connection on which a replica forwards its clients' calls.
pub const FORWARDING: Settings = Settings::new(96 << 10, WINDOW_BYTES_MAX);

/// How many calls may be cancelled before a server has accepted them. With h2's default of 20, a busy server would
/// close a connection whose clients move to a new leader, and break all other streams on it.
pub const PENDING_RESETS_MAX: usize = 65_536;

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use hyper::body::Bytes;

    use super::*;

    /// Sends empty messages that the server does not read. Returns whether they fill the stream's window.
    async fn can_fill_a_stream(settings: Settings) -> bool {
        let (near, far) = tokio::io::duplex(1 << 16);
        let server = h2::server::Builder::new()
            .initial_window_size(settings.stream_window)
            .initial_connection_window_size(settings.connection_window)
            .handshake::<_, Bytes>(far);
        tokio::spawn(async move {
            let (mut connection, mut unread) = (server.await.unwrap(), Vec::new());
            while let Some(Ok(call)) = connection.accept().await {
                unread.push(call);
            }
        });
        let (mut client, mut connection) = h2::client::handshake(near).await.unwrap();
        let mut pings = connection.ping_pong().unwrap();
        tokio::spawn(connection);
        let request = http::Request::post("http://server/").body(()).unwrap();
        let (_response, mut stream) = client.send_request(request, false).unwrap();
        let message = Bytes::from_static(&[0; 5]);
        for _ in 0..settings.stream_window / 5 {
            if stream.send_data(message.clone(), false).is_err() {
                return false;
            }
        }
        // The clock is paused, so the sleep ends only when both ends are idle.
        let reset = poll_fn(|context| stream.poll_reset(context));
        let is_open = tokio::time::timeout(std::time::Duration::from_secs(1), reset)
            .await
            .is_err();
        is_open && pings.ping(h2::Ping::opaque()).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn an_unread_stream_of_small_messages_does_not_close_its_connection() {
        assert!(can_fill_a_stream(CLIENT_PORT).await);
        let equal_windows = Settings {
            connection_window: CLIENT_PORT.stream_window,
            ..CLIENT_PORT
        };
        assert!(!can_fill_a_stream(equal_windows).await);
    }
}
