//! Limits of the coordinator API at one replica, in addition to [`quorate_types::limits`].

/// Writes in flight on one stream. At this limit, the server stops reading the stream.
pub(crate) const WRITES_IN_FLIGHT_MAX: usize = 1_024;
/// Timestamp requests of one stream that are served as one batch; the rest wait in the stream.
pub(crate) const TIMESTAMP_BATCH_MAX: usize = 1_024;
/// Events that one message of a watch carries, unless a single revision has more.
pub(crate) const WATCH_MESSAGE_EVENTS: usize = 1_024;
/// Bytes of events that one message of a watch carries, unless a single revision has more.
pub(crate) const WATCH_MESSAGE_BYTES: usize = 1 << 20;
/// Concurrent backups; more are rejected as overloaded. Each holds an image of the state, so a client that
/// stops reading costs memory until it disconnects.
pub(crate) const BACKUPS_MAX: usize = 2;
/// Bytes in one page of a listing. A larger page ends early, with a token for the next one.
pub(crate) const PAGE_BYTES_MAX: usize = 16 << 20;
/// The maximum size of a page token, which is larger than any that the server issues.
pub(crate) const PAGE_TOKEN_BYTES_MAX: usize = 1_024;
