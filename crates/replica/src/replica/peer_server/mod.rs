//! The server on the peer port. It checks each caller's cluster and node id, and dispatches the call.

pub(crate) mod call_connections;
pub(crate) mod forwarded;
mod log_report;
pub(crate) mod port;
pub(crate) mod report;
pub(crate) mod service;
pub(crate) mod startup_checks;
pub(crate) mod streams;
