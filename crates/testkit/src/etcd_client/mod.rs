//! Records the responses that the `etcd-client` crate gets, with one fixed scenario for each etcd service.
//!
//! A scenario makes the same calls in the same order on any server, so that the caller can compare two
//! servers. The scenarios are built only with the `etcd-client` feature, because that crate needs `protoc`.

#[cfg(feature = "etcd-client")]
mod keeper;
#[cfg(feature = "etcd-client")]
mod teller;

/// Whether the `etcd-client` feature is enabled.
pub const IS_BUILT: bool = cfg!(feature = "etcd-client");

/// The scenario to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// Keys.
    Kv,
    /// Leases.
    Lease,
    /// Watches.
    Watch,
    /// Members and maintenance.
    Cluster,
    /// Locks and elections.
    Lock,
    /// Users, roles, permissions.
    Auth,
}

/// A transcript of calls and their `Debug`-formatted responses. A gRPC error appears as its code and message.
pub type Story = Vec<(String, String)>;

/// Runs one scenario against an empty server, and returns the transcript.
///
/// # Errors
/// When there is no connection, or the calls are not built.
pub async fn tell(part: Part, endpoints: &[String]) -> Result<Story, String> {
    #[cfg(feature = "etcd-client")]
    return teller::tell(part, endpoints).await;
    #[cfg(not(feature = "etcd-client"))]
    Err(format!(
        "{part:?} of {} endpoints: built without the feature etcd-client",
        endpoints.len()
    ))
}

/// Keeps a lease alive, reconnecting whenever necessary. Returns only if the lease is lost, with the reason.
pub async fn keep(endpoint: &str, lease: i64) -> String {
    #[cfg(feature = "etcd-client")]
    return keeper::keep(endpoint, lease).await;
    #[cfg(not(feature = "etcd-client"))]
    format!("lease {lease} at {endpoint}: built without the feature etcd-client")
}
