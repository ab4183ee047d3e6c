//! Allocates the request ids of writes. A replica registers an id's client on first use.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http::HeaderValue;
use quorate_host::entropy;
use quorate_replica::{OpenRequest, RequestIds};
use quorate_types::ClientId;
use quorate_types::limits::CLIENT_IDLE_MS;
use tokio::time::Instant;

/// The secrets are replaced long before the cluster could evict them as idle. A write that met an eviction
/// during a failover would have an unknown outcome.
const REPLACE_AFTER: Duration = Duration::from_millis(CLIENT_IDLE_MS / 4);

/// The current ids, and when their secrets were created.
pub(crate) struct WriteIds(Mutex<(RequestIds, Instant)>);

/// The id of one write. The cluster keeps its result until it is dropped.
pub(crate) struct WriteId(OpenRequest);

impl WriteIds {
    pub(crate) fn new() -> Self {
        Self(Mutex::new((RequestIds::default(), Instant::now())))
    }

    /// `None` if too many writes are in flight.
    pub(crate) fn take(&self) -> Option<WriteId> {
        let mut guard = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if guard.1.elapsed() >= REPLACE_AFTER {
            *guard = (RequestIds::default(), Instant::now());
        }
        let ids = &guard.0;
        let id = ids.take().or_else(|| {
            if !ids.is_full() {
                ids.registered(ClientId(entropy::random_u128()));
            }
            ids.take()
        });
        id.map(WriteId)
    }

    /// Records that the cluster has evicted this id's client, so that later writes get another secret.
    pub(crate) fn expired(&self, id: &WriteId) {
        let guard = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        guard.0.forgotten(&id.0);
    }
}

impl WriteId {
    /// The value of [`quorate_etcd::proxy::REQUEST_ID`].
    pub(crate) fn header(&self) -> HeaderValue {
        let id = self.0.request();
        let text = format!("{:x}/{}/{}", id.client.0, id.sequence, id.floor);
        let mut value = HeaderValue::try_from(text).expect("digits are a valid header value");
        // It differs every time, and would only churn HPACK's table.
        value.set_sensitive(true);
        value
    }
}
