//! Logs the sessions and leases that the leader has ended.

use std::net::SocketAddr;

use quorate_replica::{Expired, Expiry};

use super::rate_limit::{Kind, RateLimit};
use super::subject::text;
use crate::status_message::millis;

const TARGET: &str = "quorate::expiry";

pub(super) fn log(expiries: &[Expiry], limit: &RateLimit) {
    for expiry in expiries.iter().filter(|_| limit.admit(Kind::Expiry)) {
        let (reason, since_renewal_ms) = (expiry.reason, millis(expiry.since_renewal));
        match &expiry.what {
            Expired::Session { id, worker, pool } => {
                let (worker, pool) = (
                    text(worker.as_bytes()),
                    pool.as_ref().map(|pool| text(pool.as_bytes())),
                );
                tracing::info!(target: TARGET, session = id, worker, pool, reason, since_renewal_ms, "a session has ended");
            }
            Expired::Lease { id, first_keys } => {
                let (lease, first_keys) = (
                    format!("{id:016x}"),
                    Vec::from_iter(first_keys.iter().map(|key| text(key))).join(" "),
                );
                tracing::info!(target: TARGET, lease, first_keys, reason, since_renewal_ms, "a lease has ended");
            }
        }
    }
}

/// A session that a new one of the same name has ended.
#[derive(Debug)]
#[allow(missing_docs, reason = "the names explain themselves")]
pub struct Replacement {
    pub session: u64,
    pub worker: String,
    pub pool: Option<String>,
    /// `None` if the session had no stream, as when its worker has restarted.
    pub old_client: Option<SocketAddr>,
    pub new_client: Option<SocketAddr>,
}

pub(super) fn log_replacement(replaced: &Replacement, limit: &RateLimit) {
    if limit.admit(Kind::Expiry) {
        tracing::info!(
            target: TARGET,
            session = replaced.session,
            worker = text(replaced.worker.as_bytes()),
            pool = replaced.pool.as_ref().map(|pool| text(pool.as_bytes())),
            reason = "a worker of the same name opened a session",
            old_client = replaced.old_client.map(tracing::field::display),
            new_client = replaced.new_client.map(tracing::field::display),
            "a session has ended"
        );
    }
}
