//! What the server needs from the APIs, the store and TLS, which this crate does not depend on.

use std::sync::Arc;

use quorate_api::v1;
use quorate_coordinator::{PoolView, Session};
use quorate_host::Clock;
use quorate_machine::StateImage;
use quorate_types::Histogram;
use tonic::Status;

use crate::admission::Logins;
use crate::requests::RequestLog;

/// Returns whether the worker session with this id has an open stream to this replica.
pub type SessionStreamLookup = Box<dyn Fn(u64) -> bool + Send + Sync>;

/// The listings of the pool services, from this replica's own state. The console thus shows what the commands show.
pub trait PoolListings: Send + Sync {
    /// The response to `ExplainPoolItems`.
    fn items(
        &self,
        image: &StateImage,
        request: &v1::ExplainPoolItemsRequest,
    ) -> Result<v1::ExplainPoolItemsResponse, Status>;

    /// One entry of `ListPoolWorkers`.
    fn worker(&self, pool: &PoolView, session: Session) -> v1::PoolWorkerInfo;
}

/// The inputs of the HTTP endpoints and the console that do not come from the replica.
pub struct Environment {
    /// The etcd version that clients see.
    pub etcd_version: &'static str,
    /// The largest gRPC message that the etcd services read.
    pub etcd_message_bytes_max: usize,
    /// Whether the client port serves etcd's JSON gateway.
    pub json_gateway: bool,
    /// Returns the durations of all log flushes so far.
    pub flush_times: Box<dyn Fn() -> Histogram + Send + Sync>,
    /// The replica's wall clock.
    pub clock: Arc<dyn Clock>,
    /// Whether clients need a login or a certificate even while authentication is off.
    pub requires_client_auth: bool,
    /// Whether they need a login to read the catalog while it is on.
    pub is_login_required: bool,
    /// `None` if the replica is not closed and has no built-in logins.
    pub logins: Option<Arc<dyn Logins>>,
    /// Gets the record of each request.
    pub requests: Arc<RequestLog>,
    /// What the embedding program adds.
    pub program: ProgramHooks,
}

impl Environment {
    /// Without the viewer's login, the console and the metrics hide the names that a client needs a login to see.
    pub(crate) fn hides_names(&self, image: Option<&StateImage>) -> bool {
        self.requires_client_auth
            || self.is_login_required && image.is_none_or(|image| image.kv_auth().is_on())
    }
}

/// The services, metrics and state of the program that embeds the replica.
pub struct ProgramHooks {
    /// The gRPC names of its services.
    pub services: Vec<&'static str>,
    /// Those of them that need no login.
    pub public_services: Vec<&'static str>,
    /// Encoded descriptor sets that have passed [`crate::check_descriptors`].
    pub descriptors: Vec<&'static [u8]>,
    /// Returns why the process needs a restart, if it does. `/livez` then fails.
    pub liveness_failure: Box<dyn Fn() -> Option<String> + Send + Sync>,
    /// Returns its metrics in the OpenMetrics text format, without `# EOF`.
    pub metrics: Box<dyn Fn(&StateImage) -> String + Send + Sync>,
    /// Returns what other replicas get from [`crate::program_report_of`].
    pub report: Box<dyn Fn(&StateImage) -> Vec<u8> + Send + Sync>,
}
