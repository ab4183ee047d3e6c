//! Limits of the coordinator API at one replica, in addition to [`quorate_types::limits`].

/// The maximum number of writes in flight on one stream. At this limit, the server stops reading the stream.
pub(crate) const WRITES_IN_FLIGHT_MAX: usize = 1_024;
/// The maximum number of timestamp requests that a stream serves as one batch; the rest wait in the stream.
pub(crate) const TIMESTAMP_BATCH_MAX: usize = 1_024;
/// The maximum number of events in one watch message, unless a single revision has more.
pub(crate) const WATCH_MESSAGE_EVENTS: usize = 1_024;
/// The maximum size of the events in one watch message, unless a single revision has more.
pub(crate) const WATCH_MESSAGE_BYTES: usize = 1 << 20;
/// The maximum number of concurrent backups; further ones are rejected as overloaded. Each keeps a snapshot
/// of the state alive, so a client that stops reading costs memory until it disconnects.
pub(crate) const BACKUPS_MAX: usize = 2;
/// The maximum size of the rows in one page of a listing. The whole response fits gRPC's default limit of 4 MiB.
pub(crate) const PAGE_BYTES_MAX: usize = (4 << 20) - (64 << 10);
/// The maximum size of a page token, which is larger than any that the server issues.
pub(crate) const PAGE_TOKEN_BYTES_MAX: usize = 1_024;
/// The maximum number of items in one batch put, which is one log entry.
pub(crate) const BATCH_ITEMS_MAX: usize = 256;
/// The maximum number of pools whose routes are watched, including pools that do not exist.
pub(crate) const ROUTED_POOLS_MAX: usize = 1_024;
/// The maximum size of a probe of a path. It needs no login, and its response is as large.
pub(crate) const PROBE_BYTES_MAX: usize = 16 << 10;

/// The tables in one response of `Tables`.
pub(crate) const TABLES_LISTED_MAX: usize = 1_000;
/// The programs in one response of `FencedPrograms`, the keys of each, and the bytes of each key.
pub(crate) const FENCED_PROGRAMS_MAX: usize = 1_000;
pub(crate) const FENCED_KEYS_MAX: usize = 8;
pub(crate) const FENCED_KEY_BYTES_MAX: usize = 256;

/// The entries in one response of `WorkerHealth`.
pub(crate) const HEALTH_ROWS_MAX: usize = 1_000;
