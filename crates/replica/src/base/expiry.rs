//! What the leader reports of a session or a lease that it has ended.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::broadcast;

pub(crate) type ExpiryReports = broadcast::Sender<Arc<[Expiry]>>;
/// The batches that may wait for their reader.
pub(crate) const EXPIRY_BATCHES_MAX: usize = 256;

/// A session, or a lease with keys, that its holder has not ended itself.
#[derive(Debug)]
pub struct Expiry {
    /// What has ended.
    pub what: Expired,
    /// Why, in words.
    pub reason: &'static str,
    /// Since it last had its full TTL.
    pub since_renewal: Duration,
}

/// See [`Expiry`].
#[derive(Debug)]
#[allow(missing_docs, reason = "the names explain themselves")]
pub enum Expired {
    Session {
        id: u64,
        worker: String,
        pool: Option<String>,
    },
    Lease {
        id: i64,
        first_keys: Vec<Vec<u8>>,
    },
}
