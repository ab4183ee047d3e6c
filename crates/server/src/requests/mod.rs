//! Records who made each request, for the slow log, the audit log and `quorate clients`.
//!
//! Nothing here is replicated. Each request has one record, at the replica that serves it.

mod activity;
mod expiries;
mod log;
mod methods;
mod phases;
mod rate_limit;
mod record;
mod subject;

pub use expiries::Replacement;
pub use log::{RequestLog, RequestLogSettings};
pub(crate) use methods::MethodTraits;
pub(crate) use record::RequestRecord;
pub use record::traceparent;
