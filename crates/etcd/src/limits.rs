//! The limits of the etcd API. Where etcd has the same limit, the value is etcd's default.

use std::time::Duration;

use quorate_kv::KV_NESTING_MAX;
use quorate_types::limits::COMMAND_BYTES_MAX;

/// The default limit on the encoded size of a write request. [`crate::Settings`] can override it.
pub const REQUEST_BYTES_MAX: usize = COMMAND_BYTES_MAX;
/// The highest configurable request size, and the highest that etcd recommends. It stays below the size
/// limits of log entries and peer messages.
pub const REQUEST_BYTES_CEILING: usize = 10 << 20;
/// A message up to this much over the request limit is still read, so that it gets the same error as in etcd.
pub const MESSAGE_OVERHEAD_BYTES: usize = 512 * 1024;
/// The default limit on a received message, and the size at which a watch response may be fragmented.
pub const MESSAGE_BYTES_MAX: usize = REQUEST_BYTES_MAX + MESSAGE_OVERHEAD_BYTES;
/// The default limit on each of a transaction's compares, success operations and failure operations. A nested
/// transaction has this limit minus the longest of those lists. [`crate::Settings`] can override it.
pub const TXN_OPS_MAX: usize = 128;
/// The limit on the entries of all lists in a request, including those of nested transactions. It rises to three times
/// the configured limit on each list.
pub const REQUEST_ENTRIES_MAX: usize = 65_536;
/// The maximum nesting depth of transactions, counting the outermost. Replicas limit the nesting of the
/// commands and results that they decode, and an undecodable log entry would stop them. This stays far below
/// that limit.
pub const TXN_DEPTH_MAX: usize = KV_NESTING_MAX;
/// The maximum number of concurrent `HashKV` requests; more are rejected. Each takes CPU time in proportion
/// to the number of keys.
pub const HASHES_MAX: usize = 2;
/// The maximum number of snapshots being sent at once; more are rejected. Each keeps a version of the state
/// alive, so a client that stops reading uses memory until it disconnects.
pub const SNAPSHOTS_MAX: usize = 2;

/// A read that visits more keys than this runs as blocking work, so that it does not stall other tasks.
pub const SHORT_READ_KEYS: usize = 2_048;
/// A response up to this size needs no share of the response budget, which limits the bytes in flight.
pub const SMALL_RESPONSE_BYTES: usize = 128 * 1024;
/// Responses up to this size are medium, and have a separate budget.
pub const MEDIUM_RESPONSE_BYTES: usize = 4 << 20;
/// The budget for medium responses in flight, and the minimum budget for large responses.
pub const RESPONSE_BUDGET_BYTES_MIN: usize = 32 << 20;
/// The largest budget for large responses in flight.
pub const RESPONSE_BUDGET_BYTES_MAX: usize = 1 << 30;
/// Largest response in one message, as in etcd. `RangeStream` has no limit.
pub const RESPONSE_BYTES_MAX: usize = i32::MAX as usize;
/// The longest wait for the response budget.
pub const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(30);
/// While other responses wait for the budget, a client must read its response at this rate.
pub const RESPONSE_BYTES_PER_SECOND_MIN: usize = 1 << 20;
/// A response is cancelled when its client falls this far behind [`RESPONSE_BYTES_PER_SECOND_MIN`].
pub const RESPONSE_LAG_MAX: Duration = Duration::from_secs(5);
/// A response is cancelled when its client reads nothing for this long, even if no other response waits.
pub const RESPONSE_IDLE_MAX: Duration = Duration::from_secs(60);

/// The maximum number of passwords being hashed at once; others wait. Each takes about 100 ms of CPU time.
pub const PASSWORD_HASHES_MAX: usize = 2;
/// The maximum number of different passwords waiting to be hashed, besides one for each user; more are
/// rejected with "too many requests".
pub const PASSWORDS_WAITING_MAX: usize = 256;
/// The longest wait of a login for the hash of its password.
pub const PASSWORD_WAIT_MAX: Duration = Duration::from_secs(60);
/// The maximum number of correct passwords that a replica caches, so that repeated logins skip the slow hash.
pub const PASSWORDS_VERIFIED_MAX: usize = 16_384;
/// The default lifetime of a token, from its issue or its last use at a replica, as in etcd.
pub const TOKEN_TTL: Duration = Duration::from_secs(300);
/// The maximum number of tokens whose last use a replica tracks. Others expire one TTL after their issue.
pub const TOKENS_TRACKED_MAX: usize = 65_536;

/// The minimum lease TTL, in seconds; a shorter one is raised to it. This is 1.5 times etcd's default
/// election timeout, rounded up.
pub const LEASE_TTL_S_MIN: u64 = 2;
/// The maximum number of keepalives in flight on one stream. At the limit, the stream is not read.
pub const KEEPALIVES_IN_FLIGHT_MAX: usize = 1_024;
/// The maximum number of leases that one replica binds to client connections, to revoke them early on
/// disconnect. Further leases expire only by TTL.
pub const LEASES_BOUND_MAX: usize = 65_536;
/// The maximum number of reports about lease holders (such as a broken connection) that one replica queues
/// for the leader. Further reports are dropped, and their leases expire only by TTL.
pub const HOLDER_EVENTS_MAX: usize = 2 * LEASES_BOUND_MAX;
/// The maximum number of reports about lease holders in flight to the leader.
pub const HOLDER_EVENTS_IN_FLIGHT_MAX: usize = 4_096;
/// The maximum number of watch streams at one replica; more are rejected with "too many requests".
pub const WATCH_STREAMS_MAX: usize = 65_536;
/// A watch stream without a login does not count among those, and ends after this time.
pub const WATCH_WITHOUT_LOGIN_MAX: Duration = Duration::from_secs(10);
/// The maximum number of watches on one stream; more are rejected with a cancel reason.
pub const WATCHES_PER_STREAM_MAX: usize = 65_536;
/// The maximum number of watches at one replica; more are rejected with a cancel reason.
pub const WATCHES_MAX: usize = 262_144;
/// The maximum total size of the watched keys at one replica; more are rejected with a cancel reason.
pub const WATCH_KEY_BYTES_MAX: usize = 64 << 20;
/// The maximum number of revisions queued for one stream. After an overflow, the stream reads the history.
pub const WATCH_QUEUE_REVISIONS: usize = 128;
/// The maximum total size of the revisions queued for one stream. A single revision may exceed it.
pub const WATCH_QUEUE_BYTES: usize = 1 << 20;
/// The maximum number of revisions in one response to a watch that is catching up.
pub const WATCH_RESPONSE_REVISIONS: usize = 1_000;
/// No further revision is added to a catch-up response once its keys and values reach this size.
pub const WATCH_RESPONSE_BYTES: usize = 1 << 20;
/// The default interval of progress notifications for idle watches that ask for them; each stream lengthens
/// it by a random jitter of up to 10%.
pub const WATCH_PROGRESS_EVERY: Duration = Duration::from_secs(600);

/// The maximum number of lock waiters, election candidates and observers at one replica; more are rejected
/// with "too many requests".
pub const WAITERS_MAX: usize = 16_384;

#[cfg(test)]
mod tests {
    use super::*;

    /// prost's limit on nested messages. Each level of transactions adds two nested messages to a request, a
    /// command or a result, and at most four more messages enclose the outermost transaction.
    const NESTED_MESSAGES_MAX: usize = 100;
    const _: () = assert!(4 + 2 * TXN_DEPTH_MAX + 2 < NESTED_MESSAGES_MAX);
    const _: () =
        assert!(REQUEST_BYTES_CEILING + MESSAGE_OVERHEAD_BYTES < quorate_types::limits::PROPOSAL_BYTES_MAX);
    // A catch-up response is closed before it reaches the size at which responses are fragmented.
    const _: () = assert!(WATCH_RESPONSE_BYTES < MESSAGE_BYTES_MAX);
}
