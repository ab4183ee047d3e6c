//! A replica's client-facing server: the `quorate.v1` gRPC services, gRPC health and reflection, and HTTP for
//! probes, metrics and the console.
//!
//! Requests are validated before they are proposed. Every error tells the client whether the request may have
//! been executed and, for a redirect, which replica leads (see docs/clients.md). The resources that a client
//! can hold are bounded ([`limits`]), so a slow, silent or hostile client does not harm others.
//!
//! - `server` accepts connections, and starts and stops everything.
//! - `service` has the gRPC handlers.
//! - `convert` validates requests and builds responses.
//! - `status` maps errors to gRPC statuses.
//! - `leader` redirects clients to the leader.
//! - `session` serves the streams of workers.
//! - `http` has the HTTP endpoints and etcd's JSON gateway.
//! - `console` collects the console's data.

mod accept;
mod auth;
mod authority;
pub mod cluster_status;
mod console;
mod convert;
mod deadline;
mod descriptors;
mod ended;
mod environment;
mod http;
mod keepalive;
mod leader;
pub mod limits;
mod metrics;
mod preface;
mod server;
mod service;
mod session;
mod status;
mod streams;

pub use accept::accept;
pub use auth::{Authorizer, Rejection};
pub use environment::Environment;
pub use keepalive::Keepalive;
pub use preface::{Detected, Protocol, detect};
pub use server::{Life, Listeners, Options, Server};
