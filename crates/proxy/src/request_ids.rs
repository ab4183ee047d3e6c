//! Allocates request ids, by which the cluster deduplicates resent writes. An id consists of a random client
//! id, a sequence number and `floor`, the lowest sequence number that is still pending. A replica registers a
//! client id on first use.

use std::time::Duration;

use http::HeaderValue;
use parking_lot::Mutex;
use quorate_host::entropy;
use quorate_replica::{IssuedRequestId, RequestIds};
use quorate_types::ClientId;
use quorate_types::limits::CLIENT_IDLE_MS;
use tokio::time::Instant;

/// The client ids are replaced long before the cluster could evict them as idle. A write whose client id was
/// evicted during a failover would have an unknown outcome.
const CLIENT_ID_AGE_MAX: Duration = Duration::from_millis(CLIENT_IDLE_MS / 4);

/// The current ids, and when and in which generation their client ids were created.
pub(crate) struct RequestIdAllocator(Mutex<(RequestIds, Instant, u64)>);

/// The id of one write. The cluster keeps the write's result until this value is dropped.
pub(crate) struct AllocatedId(IssuedRequestId);

impl RequestIdAllocator {
    pub(crate) fn new() -> Self {
        Self(Mutex::new((RequestIds::default(), Instant::now(), 0)))
    }

    /// Returns `None` if too many writes are in flight.
    pub(crate) fn allocate(&self, generation: u64) -> Option<AllocatedId> {
        let mut guard = self.0.lock();
        if guard.1.elapsed() >= CLIENT_ID_AGE_MAX || guard.2 != generation {
            *guard = (RequestIds::default(), Instant::now(), generation);
        }
        let ids = &guard.0;
        let id = ids.take().or_else(|| {
            if !ids.is_full() {
                ids.add_client(ClientId(entropy::random_u128()));
            }
            ids.take()
        });
        id.map(AllocatedId)
    }

    /// Makes later writes use another client id.
    pub(crate) fn on_client_evicted(&self, id: &AllocatedId) {
        let guard = self.0.lock();
        guard.0.remove_client(&id.0);
    }
}

impl AllocatedId {
    /// The value of [`quorate_etcd::proxy::REQUEST_ID_HEADER`].
    pub(crate) fn header(&self) -> HeaderValue {
        let id = self.0.request();
        let text = format!("{:x}/{}/{}", id.client.0, id.sequence, id.floor);
        let mut value = HeaderValue::try_from(text).expect("digits are a valid header value");
        // Keep the value out of HPACK's table, because it differs on every request.
        value.set_sensitive(true);
        value
    }
}
