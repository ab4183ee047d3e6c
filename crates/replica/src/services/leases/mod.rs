//! etcd leases and worker sessions. Their timers run on the leader, and only grants and expiries enter the
//! log.

mod eviction;
pub(crate) mod expiry;
pub(crate) mod fenced;
pub(crate) mod forward;
pub(crate) mod handover;
pub(crate) mod kv;
pub(crate) mod lease_messages;
pub(crate) mod lessor;
pub(crate) mod orphan_timers;
pub(crate) mod orphans;
mod outages;
pub(crate) mod request;
pub(crate) mod sessions;
pub(crate) mod timers;
