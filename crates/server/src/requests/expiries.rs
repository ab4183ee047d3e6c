//! Logs the sessions and leases that the leader has ended.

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
