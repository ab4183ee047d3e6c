//! Fault injection, recorded workloads and consistency checkers, for Quorate's own tests.
//!
//! - [`netns`] runs each replica in its own network namespace, where links can be cut in either direction.
//! - [`proxy`] resets client connections, and [`tmpfs`] fills a file system.
//! - [`load`] runs writers and readers through the Rust client and records every call. [`etcd_load`] does the
//!   same through the etcd API.
//! - [`checker`] checks a record for lost or duplicated writes, stale reads and broken watch guarantees.
//! - [`invariant`] has checkers for simpler rules.
//! - [`timestamp_load`] checks that timestamps increase, and [`data_nodes`] that each channel has one holder.
//! - [`convergence`] compares the replicas' states.
//! - [`certificates`] issues certificates for TLS tests.
//! - [`etcd_client`] records the responses that the `etcd-client` crate gets.
//! - [`stable_leader`] repeats a test whose leader changed because the machine stalled.
//!
//! Each test decides which faults to inject and when. To start a cluster on loopback, use `quorate::LocalCluster`.

pub mod certificates;
pub mod checker;
pub mod convergence;
pub mod data_nodes;
mod error;
pub mod etcd_client;
pub mod etcd_load;
pub mod invariant;
pub mod load;
pub mod netns;
mod process;
pub mod proxy;
pub mod record;
pub mod stable_leader;
pub mod timestamp_load;
pub mod tmpfs;

pub use error::KitError;
pub use process::{Process, ProcessState};
