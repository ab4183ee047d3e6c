//! The public gRPC interfaces: code generated from `proto/quorate/v1` and `proto/etcd`, error details, codecs
//! and the `grpc-timeout` header.
//!
//! This crate defines only the messages. `quorate-coordinator-api` and `quorate-etcd` serve the calls.

mod body;
mod codec;
mod detail;
mod digest;
mod entry_limit;
mod target;
mod timeout;

pub use body::ChunkedBody;
pub use codec::{BytesCodec, SmallBufferCodec, decode_error_status};
pub use detail::{DetailError, decode_detail, decode_status, encode_status, overloaded, status_with_detail};
pub use digest::digest_of_runs;
pub use entry_limit::EntryLimit;
pub use target::Target;
pub use timeout::grpc_timeout;

/// Messages, clients and servers of package `quorate.v1`.
#[allow(missing_docs, clippy::all, clippy::pedantic, unreachable_pub)]
pub mod v1 {
    tonic::include_proto!("quorate.v1");
}

/// Messages, clients and servers of etcd v3.
#[allow(missing_docs, clippy::all, clippy::pedantic, unreachable_pub)]
pub mod etcdserverpb {
    tonic::include_proto!("etcdserverpb");
}

/// Keys and events of etcd v3.
#[allow(missing_docs, clippy::all, clippy::pedantic, unreachable_pub)]
pub mod mvccpb {
    tonic::include_proto!("mvccpb");
}

/// Permissions of etcd v3.
#[allow(missing_docs, clippy::all, clippy::pedantic, unreachable_pub)]
pub mod authpb {
    tonic::include_proto!("authpb");
}

/// Locks of etcd v3.
#[allow(missing_docs, clippy::all, clippy::pedantic, unreachable_pub)]
pub mod v3lockpb {
    tonic::include_proto!("v3lockpb");
}

/// Elections of etcd v3.
#[allow(missing_docs, clippy::all, clippy::pedantic, unreachable_pub)]
pub mod v3electionpb {
    tonic::include_proto!("v3electionpb");
}

mod google {
    #![allow(missing_docs, clippy::all, unreachable_pub)]
    tonic::include_proto!("google.rpc");
}

// The macros `with_methods!` and `with_streamed_writes!`.
include!(concat!(env!("OUT_DIR"), "/method_lists.rs"));

/// The compiled protos, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
