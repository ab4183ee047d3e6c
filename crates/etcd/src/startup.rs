//! Holds calls while a restarted replica loads its state.
//!
//! The client port is open by then, so gRPC clients already send it their share of calls, and they never
//! retry a failed write.

use quorate_replica::Replica;
use tokio::time::timeout_at;
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataMap;

use crate::deadline;

pub(crate) struct Startup {
    pub(crate) replica: Replica,
    pub(crate) shutdown: CancellationToken,
}

impl Startup {
    /// Returns early at the call's deadline or at shutdown. The call's handler then reports the error.
    pub(crate) async fn wait(&self, headers: &http::HeaderMap) {
        if self.replica.is_loading() {
            let deadline = deadline::of(&MetadataMap::from_headers(headers.clone()));
            // The revisions can be subscribed to once the state is loaded.
            let loaded = timeout_at(deadline, self.replica.kv_revisions());
            // Boxed, to keep every other call's future small.
            Box::pin(self.shutdown.run_until_cancelled(loaded)).await;
        }
    }
}
