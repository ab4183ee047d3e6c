//! `quorate proxy`: a sidecar that serves the etcd API and hides replica failures from its clients. Nothing
//! here is a stable interface. docs/etcd/proxy.md describes the behaviour.
//!
//! The proxy forwards HTTP/2 requests to one replica at a time. It decodes only the messages that it needs to
//! continue a call at another replica.
//!
//! | Modules | Job |
//! |---|---|
//! | `seeds` | Choose the cluster |
//! | `probe`, `late_call`, `replicas`, `selector` | Probe all replicas, and choose the one to use |
//! | `upstream`, `dial`, `connection`, `activity` | Give each client its own connection to that replica |
//! | `call`, `request_ids`, `tokens` | Resend unary calls, and keep logins valid at every replica |
//! | `watch`, `keep_alive`, `concurrency`, `observe` | Continue streams, locks and elections |
//! | `leases`, `fence`, `program_writes` | Revoke a child process's leases when it exits, and stop it and its writes before they end |
//! | `client_stream`, `replica_stream`, `grpc` | Read and write the messages of calls and streams |
//! | `routes`, `gateway`, `server` | Accept clients, and dispatch their requests |

mod activity;
mod budget;
mod call;
mod caller;
mod client;
mod client_activity;
mod client_stream;
mod concurrency;
mod connection;
mod dial;
mod fence;
mod gateway;
mod grpc;
mod keep_alive;
mod late_call;
mod leases;
mod limits;
mod metrics;
mod observe;
mod probe;
mod program_writes;
mod replica_stream;
mod replicas;
mod request_ids;
mod routes;
mod seeds;
mod selector;
mod server;
mod tokens;
mod upstream;
mod watch;
mod watches;

pub use server::{Error, Proxy, Settings};
