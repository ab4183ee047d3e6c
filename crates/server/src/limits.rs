//! Limits on the resources that clients can use at one replica, in addition to [`quorate_types::limits`].

use std::time::Duration;

/// The maximum number of client connections; further ones are closed. A low RLIMIT_NOFILE reduces it.
pub const CLIENT_CONNECTIONS_MAX: usize = 16_384;
/// The client port leaves so many of those to the operators' address, or an eighth if that is less.
pub(crate) const OPERATOR_CONNECTIONS_RESERVED: usize = 256;
/// File descriptors reserved for the log, snapshots and peers, which client connections cannot use. At most
/// half of RLIMIT_NOFILE is reserved. The log keeps one file open for every 8 MiB.
pub const RESERVED_FILES: usize = 1_024;
/// The maximum number of calls and streams that a replica forwards at once; further ones are rejected as overloaded.
pub const FORWARDED_CALLS_MAX: u32 = 16_384;
/// The memory budget for the requests of those calls that wait for a leader or a connection. It equals that of writes.
pub const FORWARDED_WAITING_BYTES_MAX: usize = quorate_types::limits::PROPOSAL_BYTES_IN_FLIGHT_MAX;
/// The maximum number of concurrent calls on one connection; further ones are rejected as overloaded.
pub const STREAMS_PER_CONNECTION_MAX: u32 = 65_536;
/// A client that connects has this long to send the HTTP/2 preface, or to begin an HTTP/1 request.
pub const PREFACE_TIMEOUT: Duration = Duration::from_secs(10);
/// The rest of an HTTP/2 request that no handler reads is discarded for this long, before its stream is reset.
pub(crate) const UNREAD_REQUEST_WAIT_MAX: Duration = Duration::from_secs(1);
/// The same limit in bytes. It is above the default limit of a request, also in JSON.
pub(crate) const UNREAD_REQUEST_BYTES_MAX: usize = 4 << 20;
/// An HTTP/1 connection to the client port is closed after this long without a request. Far above the polling
/// intervals of clients, so that a request rarely races with the close.
pub const CLIENT_HTTP1_IDLE_MAX: Duration = Duration::from_secs(600);
/// A client of the JSON gateway has this long to send its request, or the first message of a stream.
pub const GATEWAY_BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// The largest response that the gateway converts to JSON, in protobuf bytes.
pub const GATEWAY_RESPONSE_BYTES_MAX: u32 = 64 << 20;
/// A response larger than this is converted on a blocking thread, and counts against the budget below.
pub const GATEWAY_SMALL_RESPONSE_BYTES: u32 = 128 << 10;
/// The memory budget for all large gateway responses in flight, in protobuf bytes.
pub const GATEWAY_BUDGET_BYTES: usize = 128 << 20;
/// How long a large response waits for free budget before its call fails.
pub const GATEWAY_BUDGET_WAIT_MAX: Duration = Duration::from_secs(5);
/// The minimum idle time before a client gets an HTTP/2 ping, which detects dead connections.
pub const PING_INTERVAL: Duration = Duration::from_secs(2);
/// Under load, the ping interval is this value times the number of tasks (open connections and calls),
/// clamped to `PING_INTERVAL..=PING_INTERVAL_MAX`. This bounds the time that a replica spends on pings.
pub const PING_INTERVAL_PER_TASK: Duration = Duration::from_millis(2);
/// The upper limit of the ping interval under load.
pub const PING_INTERVAL_MAX: Duration = Duration::from_secs(20);
/// The minimum age of a connection before it gets a GOAWAY, except at shutdown. A replica that has lost its
/// leader sends GOAWAY to move clients elsewhere. A client that knows only this replica comes straight back,
/// so this limits how often it reconnects.
pub const GOAWAY_AGE_MIN: Duration = Duration::from_secs(1);
/// etcd's default for `--grpc-keepalive-interval`.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2 * 3_600);
/// etcd's default for `--grpc-keepalive-timeout`.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);

/// The maximum number of connections to the HTTP (monitoring) port. A low RLIMIT_NOFILE reduces it.
pub const HTTP_CONNECTIONS_MAX: usize = 256;
/// A client of the HTTP port has this long to send a request's headers, and may be idle for as long.
pub const HTTP_HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of a request's headers on the client port, as in etcd.
pub const CLIENT_HEADER_BYTES_MAX: u32 = (1 << 20) + 4_096;
/// The maximum number of HTTP/1 header fields on the client port. hyper preallocates them per request.
pub const CLIENT_HEADERS_MAX: usize = 1_024;
/// The maximum size of a request's headers on the HTTP port.
pub const HTTP_HEADER_BYTES_MAX: usize = 16 * 1024;
/// A connection to the HTTP port is closed at this age, even if its client never reads the response.
pub const HTTP_CONNECTION_AGE_MAX: Duration = Duration::from_secs(300);
/// The status JSON that the web console polls is rebuilt at most this often.
pub const CONSOLE_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of requests waiting for that JSON. Others get 503, to keep connections for probes.
pub const CONSOLE_VIEWERS_MAX: usize = 64;
