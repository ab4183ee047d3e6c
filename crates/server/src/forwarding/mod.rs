//! Forwards a call to the replica that its header `quorate-forward` names. `path.proto` describes the protocol.
//!
//! A call makes one hop and is sent once. Each call is a stream of an HTTP/2 connection to the other replica's peer
//! port, which both ends run on their client threads.

mod envelope;
mod exchange;
mod forwarder;
mod links;
mod read_ahead;
mod receiver;

pub use envelope::FromProgram;
pub use forwarder::Forwarder;
pub(crate) use forwarder::HEADER;
pub(crate) use receiver::Receiver;
