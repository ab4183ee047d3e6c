//! The program's own gRPC services on the client port.
//!
//! - `gate` admits a call on the leader, or redirects it.
//! - `handler` runs an admitted call on the program's runtime.
//! - `call` is what the handler gets, and `responses` stores its response for a resent call.

pub(crate) mod call;
pub(crate) mod caller;
pub(crate) mod gate;
pub(crate) mod handler;
mod request_bytes;
pub(crate) mod responses;
pub(crate) mod span;
