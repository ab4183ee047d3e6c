//! A replica's client port and HTTP port. The caller supplies the gRPC services. This crate adds gRPC health
//! and reflection, etcd's JSON gateway, probes, metrics and the console.
//!
//! The resources that a client can hold are bounded ([`limits`]), so a slow, silent or hostile client does
//! not harm others.
//!
//! - `server` accepts connections, and starts and stops everything.
//! - `preface` detects a connection's HTTP version, and `streams` routes its requests.
//! - `linger` reads the rest of a request after an early response.
//! - `audience` separates workers from operators, by the classes of methods in `access`.
//! - `admission` requires a login at a closed replica, by the same classes.
//! - `forwarding` passes a call on to the replica that its header names.
//! - `requests` logs slow and audited requests, and counts those of each client.
//! - `http` has the HTTP endpoints and etcd's JSON gateway.
//! - `console` collects the console's data.

mod accept;
mod access;
mod admission;
mod audience;
mod authority;
pub mod cluster_status;
mod connection_end;
mod console;
mod descriptors;
mod environment;
mod forwarding;
mod forwarding_permits;
mod health;
mod http;
mod keepalive;
mod lifecycle;
pub mod limits;
mod linger;
pub mod mesh;
mod metrics;
mod preface;
mod remedy;
mod requests;
mod server;
pub mod status_message;
mod streams;
pub mod tables;

pub use accept::accept;
pub use access::{Viewer, WorkersOnly};
pub use admission::{Logins, Rights};
pub use console::report::program_report_of;
pub use descriptors::check_descriptors;
pub use environment::{Environment, PoolListings, ProgramHooks, SessionStreamLookup};
pub use forwarding::{Forwarder, FromProgram};
pub use keepalive::Keepalive;
pub use lifecycle::{LEAVE_WINDOW_MAX, Lifecycle};
pub use metrics::family as metric_family;
pub use preface::{DetectedStream, Protocol, detect_protocol};
pub use requests::{Replacement, RequestLog, RequestLogSettings, traceparent};
pub use server::{Listeners, Options, Server, Services};
