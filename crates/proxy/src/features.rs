//! Asks the cluster how it treats leases.

use http::HeaderMap;
use quorate_etcd::proxy::{FEATURES_PATH, Features};
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::call::CallKind;
use crate::caller::Caller;
use crate::upstream::Upstream;

/// A replica of 0.3.0 or older has no evictions, and does not report its lease policy.
pub(crate) async fn read(upstream: &Upstream, deadline: Option<Instant>) -> Result<Features, Status> {
    let mut caller = Caller::new(HeaderMap::new());
    caller.deadline = deadline;
    match upstream.unary(&caller, CallKind::Read, FEATURES_PATH, &()).await {
        Err(status) if status.code() == Code::Unimplemented => Ok(Features::default()),
        result => result,
    }
}
