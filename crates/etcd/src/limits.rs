//! Limits that etcd's clients meet, as etcd has them by default.

use std::time::Duration;

use quorate_replica::machine::KV_NESTING_MAX;
use quorate_types::limits::COMMAND_BYTES_MAX;

/// The default limit on a request that writes, bytes, encoded. [`crate::Settings`] can override it.
pub const REQUEST_BYTES_MAX: usize = COMMAND_BYTES_MAX;
/// The highest value of that setting, and the highest that etcd recommends. It stays below the limits of the log and of peers.
pub const REQUEST_BYTES_CEILING: usize = 10 << 20;
/// A message may exceed the request limit by this much and still be read, so that it is rejected with etcd's own error.
pub const MESSAGE_OVERHEAD_BYTES: usize = 512 * 1024;
/// Largest message that is read by default, and the size at which a watch response is fragmented on request.
pub const MESSAGE_BYTES_MAX: usize = REQUEST_BYTES_MAX + MESSAGE_OVERHEAD_BYTES;
/// The default limit on each of a transaction's compares, success operations and failure operations. A nested
/// transaction may use what the longest of the three lists leaves over. [`crate::Settings`] can override it.
pub const TXN_OPS_MAX: usize = 128;
/// Transactions within transactions, the outermost counted. Replicas decode commands and answers with a bound on how deep
/// messages nest, and a command that was logged but cannot be read would stop them; this stays far below it.
pub const TXN_DEPTH_MAX: usize = KV_NESTING_MAX;
/// Hashes of all keys that are computed at once; a further one is refused. Each takes the processor for as long as the keys
/// are many.
pub const HASHES_MAX: usize = 2;
/// Snapshots that are sent at once; a further one is refused. Each holds on to a state of its moment, so a client that stops
/// reading costs memory until it goes.
pub const SNAPSHOTS_MAX: usize = 2;

/// A read that visits more keys runs off the runtime's threads.
pub const SHORT_READ_KEYS: usize = 2_048;
/// A response up to this size needs no share of the response budget.
pub const SMALL_RESPONSE_BYTES: usize = 128 * 1024;
/// Responses up to this size have a budget of their own.
pub const MEDIUM_RESPONSE_BYTES: usize = 4 << 20;
/// The budget for medium responses in flight, and the smallest for large ones.
pub const RESPONSE_BUDGET_BYTES_MIN: usize = 32 << 20;
/// The largest budget for large responses in flight.
pub const RESPONSE_BUDGET_BYTES_MAX: usize = 1 << 30;
/// Largest response in one message, as in etcd. `RangeStream` has no limit.
pub const RESPONSE_BYTES_MAX: usize = i32::MAX as usize;
/// The longest wait for the response budget.
pub const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(30);
/// While others wait for the budget, a client must read its response at this rate.
pub const RESPONSE_BYTES_PER_SECOND_MIN: usize = 1 << 20;
/// It loses its response when it falls this far behind that rate.
pub const RESPONSE_LAG_MAX: Duration = Duration::from_secs(5);
/// A client that reads nothing for this long loses its response even if no other waits.
pub const RESPONSE_IDLE_MAX: Duration = Duration::from_secs(60);

/// Passwords that are derived from at once; others wait. Each takes a processor for about a tenth of a second.
pub const PASSWORDS_AT_ONCE: usize = 2;
/// Passwords that wait for that; a further one is refused as too many requests.
pub const PASSWORDS_WAITING_MAX: usize = 256;
/// Correct passwords that a replica remembers, so that repeated logins skip the slow hash.
pub const PASSWORDS_VERIFIED_MAX: usize = 16_384;
/// The default lifetime of a token, from its issue or its last use at a replica, as in etcd.
pub const TOKEN_TTL: Duration = Duration::from_secs(300);
/// Tokens of which a replica remembers when they were used; what is above it is good for one lifetime from when it was given.
pub const TOKENS_SEEN_MAX: usize = 65_536;

/// Shortest time to live of a lease, seconds; what is asked for below it gets it. One and a half of etcd's default election
/// timeout, rounded up.
pub const LEASE_TTL_S_MIN: u64 = 2;
/// Keepalives of one stream that wait for their answer; more are not read until some have it.
pub const KEEPALIVES_IN_FLIGHT_MAX: usize = 1_024;
/// Leases that are bound to connections at one replica, where the lease policy asks for it; a further one is not bound, and lives
/// until its time to live is up.
pub const LEASES_BOUND_MAX: usize = 65_536;
/// News of keepers of leases that wait at one replica to be told to the leader; further ones are lost, and such leases live until
/// their time to live is up.
pub const KEEPER_NEWS_MAX: usize = 2 * LEASES_BOUND_MAX;
/// News that are told at once.
pub const KEEPER_NEWS_IN_FLIGHT_MAX: usize = 4_096;
/// Streams of watches at one replica; a further one is refused as too many requests.
pub const WATCH_STREAMS_MAX: usize = 65_536;
/// Watches on one stream; a further one is not created, and told so.
pub const WATCHES_PER_STREAM_MAX: usize = 65_536;
/// Watches at one replica; a further one is not created, and told so.
pub const WATCHES_MAX: usize = 262_144;
/// Bytes of the keys that the watches at one replica are on; a watch above it is not created, and told so.
pub const WATCH_KEY_BYTES_MAX: usize = 64 << 20;
/// Revisions that wait for one stream to read them; above it, the stream reads them in the history later.
pub const WATCH_QUEUE_SETS: usize = 128;
/// Bytes that these revisions may have, unless it is a single one.
pub const WATCH_QUEUE_BYTES: usize = 1 << 20;
/// Revisions that one response to a watch of the past has at most.
pub const WATCH_RESPONSE_REVISIONS: usize = 1_000;
/// Bytes of keys and values above which such a response takes no further revision.
pub const WATCH_RESPONSE_BYTES: usize = 1 << 20;
/// The default interval of progress notifications for idle watches that ask for them; each stream adds up to a tenth at random.
pub const WATCH_PROGRESS_EVERY: Duration = Duration::from_secs(600);

/// Calls at one replica that wait for a lock or for leadership, or observe an election; a further one is refused as too many
/// requests.
pub const CONTESTANTS_MAX: usize = 16_384;

#[cfg(test)]
mod tests {
    use super::*;

    /// prost's bound on nested messages. A transaction costs two in a request, in a command and in an answer, which have
    /// at most four around it.
    const NESTED_MESSAGES_MAX: usize = 100;
    const _: () = assert!(4 + 2 * TXN_DEPTH_MAX + 2 < NESTED_MESSAGES_MAX);
    const _: () =
        assert!(REQUEST_BYTES_CEILING + MESSAGE_OVERHEAD_BYTES < quorate_types::limits::PROPOSAL_BYTES_MAX);
    // Responses that were gathered stay below what is split.
    const _: () = assert!(WATCH_RESPONSE_BYTES < MESSAGE_BYTES_MAX);
}
