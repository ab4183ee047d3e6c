//! The coordinator API: the `quorate.v1` gRPC services over a replica. `quorate-server` serves their routes.
//!
//! Requests are validated before they are proposed. Every error tells the client whether the request may have
//! been executed and, for a redirect, which replica is the leader (see docs/internals/client-protocol.md).
//!
//! - `service` has the gRPC handlers.
//! - `session` serves the streams of workers.
//! - `reports` keeps what the owners of items report.
//! - `routes` keeps the routing tables of pools.
//! - `run_history` keeps the runs of items that have ended lately.
//! - `context` runs reads and writes on the leader, and redirects clients to it.
//! - `status` maps errors to gRPC statuses.
//! - `convert` validates requests and builds responses.

mod auth;
mod context;
mod convert;
mod deadline;
pub mod in_process;
mod limits;
mod permission;
mod permission_check;
mod reports;
pub mod revocable;
mod routes;
mod run_history;
mod service;
mod session;
mod status;

pub use auth::{AuthError, Authorizer};
pub use deadline::for_call as call_deadline;
pub use permission::Permission;
pub use reports::{LastReports, Report, Reports};
pub use service::start;
pub use status::{redirect, unauthorized, unavailable};
