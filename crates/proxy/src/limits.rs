//! Limits on the connections, calls and memory that clients can use in the proxy.

use std::time::Duration;

use quorate_etcd::limits::{MESSAGE_OVERHEAD_BYTES, REQUEST_BYTES_CEILING};

/// Further client connections are closed immediately. The limit is reduced if RLIMIT_NOFILE is low.
pub(crate) const CONNECTIONS_MAX: usize = 1_024;
/// Further clients wait before their connection to a replica is dialled. A slow replica would otherwise fail its
/// probes under the dials, and the next switch would repeat them all.
pub(crate) const DIALS_MAX: usize = 64;
/// The maximum number of connections to the HTTP port for health probes and metrics.
pub(crate) const HTTP_CONNECTIONS_MAX: usize = 64;
/// The maximum number of open calls and streams. Further ones fail with "too many requests".
pub(crate) const CALLS_MAX: u32 = 16_384;
/// The largest message that any replica can be configured to read.
pub(crate) const REQUEST_BYTES_MAX: usize = REQUEST_BYTES_CEILING + MESSAGE_OVERHEAD_BYTES;
/// Memory for requests being read or kept for a retry. Beyond it, calls fail with "too many requests".
pub(crate) const REQUEST_BUDGET_BYTES: usize = 128 << 20;
/// Memory for buffering responses until they are complete. Beyond it, a response is forwarded as it arrives,
/// and its call cannot be retried.
pub(crate) const RESPONSE_BUDGET_BYTES: usize = 64 << 20;
/// More bytes than pings and renewals amount to, and than a path that loses large packets lets through.
pub(crate) const LARGE_TRANSFER_BYTES: u64 = 16 << 10;
/// The maximum number of auth tokens that the proxy renews. Further tokens are forwarded without renewal.
pub(crate) const TOKENS_MAX: usize = 16_384;
pub(crate) const TOKEN_BYTES_MAX: usize = 2_048;
/// The proxy can run its client as a child process. With `--fence-ttl`, it renews at most this many of the
/// child's leases itself, and suspends the child before one of them can expire.
pub(crate) const RENEWED_CHILD_LEASES_MAX: usize = 256;
/// The maximum number of the child process's leases to remember. Those unused for longest are left to expire.
pub(crate) const CHILD_LEASES_MAX: usize = 65_536;

/// The interval of a request that the proxy sends for each idle client. It grows with the number of clients, so that
/// all of them together cause at most 100 such requests a second.
pub(crate) fn idle_interval(shortest: Duration, clients: i64) -> Duration {
    shortest.max(Duration::from_millis(10 * clients.unsigned_abs()))
}
