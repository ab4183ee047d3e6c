//! Allocates request ids, by which the cluster deduplicates resent writes. An id consists of a random client
//! id, a sequence number and `floor`, the lowest sequence number that is still pending. A replica registers a
//! client id on first use.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http::HeaderValue;
use quorate_host::entropy;
use quorate_replica::{IssuedId, RequestIds};
use quorate_types::ClientId;
use quorate_types::limits::CLIENT_IDLE_MS;
use tokio::time::Instant;

/// The client ids are replaced long before the cluster could evict them as idle. A write whose client id was
/// evicted during a failover would have an unknown outcome.
const REPLACE_AFTER: Duration = Duration::from_millis(CLIENT_IDLE_MS / 4);

/// The current ids, and when their client ids were created.
pub(crate) struct WriteIds(Mutex<(RequestIds, Instant)>);

/// The id of one write. The cluster keeps the write's result until this value is dropped.
pub(crate) struct WriteId(IssuedId);

impl WriteIds {
    pub(crate) fn new() -> Self {
        Self(Mutex::new((RequestIds::default(), Instant::now())))
    }

    /// Allocates an id. Returns `None` if too many writes are in flight.
    pub(crate) fn take(&self) -> Option<WriteId> {
        let mut guard = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if guard.1.elapsed() >= REPLACE_AFTER {
            *guard = (RequestIds::default(), Instant::now());
        }
        let ids = &guard.0;
        let id = ids.take().or_else(|| {
            if !ids.is_full() {
                ids.add_client(ClientId(entropy::random_u128()));
            }
            ids.take()
        });
        id.map(WriteId)
    }

    /// Records that the cluster has evicted this id's client, so that later writes get another client id.
    pub(crate) fn expired(&self, id: &WriteId) {
        let guard = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        guard.0.remove_client(&id.0);
    }
}

impl WriteId {
    /// The value of [`quorate_etcd::proxy::REQUEST_ID`].
    pub(crate) fn header(&self) -> HeaderValue {
        let id = self.0.request();
        let text = format!("{:x}/{}/{}", id.client.0, id.sequence, id.floor);
        let mut value = HeaderValue::try_from(text).expect("digits are a valid header value");
        // Keep the value out of HPACK's table, because it differs on every request.
        value.set_sensitive(true);
        value
    }
}
