//! The `hasleader` header, with which a client asks to be served only by a member that has a leader.
//!
//! Once the replica has lost the leader ([`ReplicaApi::leader_lost`]), a new call with this header fails and an
//! open watch or keepalive stream ends, so that the client tries another member. An ordinary failover only
//! delays the call, and does not end the stream.
//!
//! [`ReplicaApi::leader_lost`]: crate::replica_api::ReplicaApi::leader_lost

use std::future::pending;

use quorate_replica::Replica;
use tokio::sync::watch;
use tokio::time::timeout_at;
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::{deadline, error};

pub(crate) fn is_required(metadata: &MetadataMap) -> bool {
    is_in_headers(metadata.as_ref())
}

/// Whether `headers` contain `hasleader: true`.
pub(crate) fn is_in_headers(headers: &http::HeaderMap) -> bool {
    headers.get("hasleader").is_some_and(|value| value == "true")
}

/// Delays a call that requires a leader until `replica` has one, or rejects it before it starts.
pub(crate) async fn admit(replica: &Replica, headers: &http::HeaderMap) -> Result<(), Status> {
    if !is_in_headers(headers) || replica.has_leader() {
        return Ok(());
    }
    let deadline = deadline::of(&MetadataMap::from_headers(headers.clone()));
    match Box::pin(timeout_at(deadline, replica.wait_for_leader_or_loss())).await {
        Ok(true) => Ok(()),
        Ok(false) | Err(_) => Err(error::no_leader()),
    }
}

/// Waits until the leader is lost. Never returns for `None`, a stream that does not require a leader.
pub(crate) async fn wait_until_lost(leader_lost: &mut Option<watch::Receiver<bool>>) {
    if let Some(is_lost) = leader_lost
        && is_lost.wait_for(|is_lost| *is_lost).await.is_ok()
    {
        return;
    }
    pending().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_value_true_requires_a_leader() {
        let cases = [
            (None, false),
            (Some("true"), true),
            (Some("false"), false),
            (Some(""), false),
        ];
        for (value, want) in cases {
            let mut metadata = MetadataMap::new();
            if let Some(value) = value {
                metadata.insert("hasleader", value.parse().unwrap());
            }
            assert_eq!(is_required(&metadata), want, "{value:?}");
        }
    }
}
