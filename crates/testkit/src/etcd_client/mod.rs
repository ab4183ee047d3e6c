//! Records the responses that the `etcd-client` crate gets, with one fixed scenario for each etcd service.
//!
//! A scenario makes the same calls in the same order on any server, so that the caller can compare two
//! servers. The scenarios are built only with the `etcd-client` feature, because that crate needs `protoc`.

#[cfg(feature = "etcd-client")]
mod lease_holder;
#[cfg(feature = "etcd-client")]
mod recorder;
mod scenario;

pub use scenario::{Scenario, Transcript};

/// Whether the `etcd-client` feature is enabled.
pub const IS_BUILT: bool = cfg!(feature = "etcd-client");

/// Runs one scenario against an empty server, and returns the transcript. Fails if it cannot connect.
pub async fn run_scenario(scenario: Scenario, endpoints: &[String]) -> Result<Transcript, String> {
    #[cfg(feature = "etcd-client")]
    return recorder::run_scenario(scenario, endpoints).await;
    #[cfg(not(feature = "etcd-client"))]
    Err(format!(
        "{scenario:?} of {} endpoints: built without the feature etcd-client",
        endpoints.len()
    ))
}

/// Keeps a lease alive, reconnecting whenever necessary. Returns only if the lease is lost, with the reason.
pub async fn keep_lease_alive(endpoint: &str, lease: i64) -> String {
    #[cfg(feature = "etcd-client")]
    return lease_holder::keep_lease_alive(endpoint, lease).await;
    #[cfg(not(feature = "etcd-client"))]
    format!("lease {lease} at {endpoint}: built without the feature etcd-client")
}
