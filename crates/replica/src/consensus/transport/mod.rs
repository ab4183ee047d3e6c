//! The gRPC protocol between replicas (`proto/quorate/peer/v1`): connections, calls and message conversion.
//!
//! Every call names its cluster, sender and receiver, which the peer server checks. Liveness links have a
//! transport of their own.

pub(crate) mod call_stream;
pub(crate) mod caller;
pub(crate) mod channel;
pub(crate) mod client;
mod commit_delay;
pub(crate) mod convert;
pub(crate) mod identify;
pub(crate) mod lookups;
pub(crate) mod moves;
pub(crate) mod peer_ips;
pub(crate) mod peers;
pub(crate) mod refused;
pub(crate) mod snapshot;
pub(crate) mod stored_indexes;
pub(crate) mod traffic;

/// Messages, client and server of package `quorate.peer.v1`.
#[allow(dead_code, missing_docs, clippy::all, clippy::pedantic, unreachable_pub)]
pub(crate) mod wire {
    tonic::include_proto!("quorate.peer.v1");
}
