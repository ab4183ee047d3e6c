//! Runs a cluster of real replicas as child processes on the loopback interface. `quorate dev`, the
//! benchmarks and the end-to-end tests use it to start, kill, pause and restart replicas.
//!
//! - A replica keeps its ports and its directory across restarts.
//! - A signal never reaches another process that has reused a replica's process id.
//! - No replica outlives its owner, even if it is paused. Replicas die when the [`Cluster`] is dropped, and
//!   when the owning process is killed.
//!
//! The replicas get the flags in [`ClusterConfig`]. They also inherit the owner's `QUORATE_*` variables,
//! except the four that name TLS files. Checking their behaviour is up to the caller.

mod balancer;
mod cluster;
mod config;
mod error;
mod ports;
mod process;

pub use balancer::Balancer;
pub use cluster::Cluster;
pub use config::ClusterConfig;
pub use error::LocalError;
pub use ports::free as free_ports;
pub use process::{Process, ProcessState};
