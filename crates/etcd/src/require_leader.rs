//! The `hasleader` header, with which a client asks to be served only by a member that has a leader.
//!
//! A watch or keepalive stream with this header ends once the replica has lost the leader
//! ([`ReplicaApi::leader_lost`]), so that the client tries another member. An ordinary failover does not end
//! the stream.
//!
//! [`ReplicaApi::leader_lost`]: crate::replica_api::ReplicaApi::leader_lost

use std::future::pending;

use tokio::sync::watch;
use tonic::metadata::MetadataMap;

pub(crate) fn is_required(metadata: &MetadataMap) -> bool {
    is_in_headers(metadata.as_ref())
}

/// Whether `headers` contain `hasleader: true`.
pub(crate) fn is_in_headers(headers: &http::HeaderMap) -> bool {
    headers.get("hasleader").is_some_and(|value| value == "true")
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
