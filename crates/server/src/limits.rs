//! Limits on the resources that clients can use at one replica, in addition to [`quorate_types::limits`].

use std::time::Duration;

/// Client connections; more are closed at once. A low limit on open files allows fewer.
pub const CLIENT_CONNECTIONS_MAX: usize = 16_384;
/// File descriptors that connections must leave for the log, snapshots and peers, or half of the limit if
/// that is less. The log keeps one file open for every 8 MiB.
pub const RESERVED_FILES: usize = 1_024;
/// Concurrent calls and streams on one connection; more are rejected as overloaded.
pub const STREAMS_PER_CONNECTION_MAX: u32 = 65_536;
/// The HTTP/2 flow control window of one stream.
pub const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// The HTTP/2 flow control window of one connection.
pub const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// A client that connects has this long to send the HTTP/2 preface, or to begin an HTTP/1 request.
pub const PREFACE_TIMEOUT: Duration = Duration::from_secs(5);
/// An HTTP/1 connection to the client port is closed after this long without a request. Far above the polling
/// intervals of clients, so that a request rarely races with the close.
pub const CLIENT_HTTP1_IDLE_MAX: Duration = Duration::from_secs(600);
/// A client of the JSON gateway has this long to send its request, or the first one of a stream.
pub const GATEWAY_BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// The largest response that the gateway converts to JSON, in protobuf bytes.
pub const GATEWAY_RESPONSE_BYTES_MAX: u32 = 64 << 20;
/// A larger response is converted on a blocking thread, and needs a share of the gateway's budget.
pub const GATEWAY_SMALL_RESPONSE_BYTES: u32 = 128 << 10;
/// The budget for large gateway responses in flight, in protobuf bytes.
pub const GATEWAY_BUDGET_BYTES: usize = 128 << 20;
/// The longest wait for that budget.
pub const GATEWAY_BUDGET_WAIT_MAX: Duration = Duration::from_secs(5);
/// A client that has been idle this long gets an HTTP/2 ping, which resets a connection that a firewall has
/// dropped. A client whose leases are tied to its connection must respond within the same duration.
pub const PING_INTERVAL: Duration = Duration::from_secs(2);
/// The ping interval per open connection and call, if that adds up to more than [`PING_INTERVAL`]. Otherwise
/// a follower with thousands of clients would spend most of its time on pings.
pub const PING_INTERVAL_PER_TASK: Duration = Duration::from_millis(2);
/// The upper limit of the ping interval under load.
pub const PING_INTERVAL_MAX: Duration = Duration::from_secs(20);
/// A connection gets no GOAWAY before this age, unless the server stops. A client that dials this replica by
/// name reconnects to it at once, and must not have to do so for every call.
pub const GOAWAY_AGE_MIN: Duration = Duration::from_secs(1);
/// etcd's default for `--grpc-keepalive-interval`.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2 * 3_600);
/// etcd's default for `--grpc-keepalive-timeout`.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);

/// Connections to the HTTP port; more are closed at once. A low limit on open files allows fewer.
pub const HTTP_CONNECTIONS_MAX: usize = 256;
/// A client of the HTTP port has this long to send a request's headers, and may be idle for as long.
pub const HTTP_HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of a request's headers on the client port, as in etcd.
pub const CLIENT_HEADER_BYTES_MAX: u32 = (1 << 20) + 4_096;
/// Header fields of an HTTP/1 request to the client port. hyper allocates space for all of them on each
/// request.
pub const CLIENT_HEADERS_MAX: usize = 1_024;
/// The maximum size of a request's headers on the HTTP port.
pub const HTTP_HEADER_BYTES_MAX: usize = 16 * 1024;
/// A connection to the HTTP port is closed at this age, so that a client that never reads its response cannot
/// hold it.
pub const HTTP_CONNECTION_AGE_MAX: Duration = Duration::from_secs(300);
/// The console's document is built at most this often, however many browsers poll.
pub const CONSOLE_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Requests that wait for the console's next document; more get 503, which leaves connections for the probes.
pub const CONSOLE_VIEWERS_MAX: usize = 64;
