//! Crash detection: finds out which peers are reachable, and whose process has certainly ended.
//!
//! Every replica keeps one raw TCP connection, the *liveness link*, to each other replica. It carries only a
//! handshake and probes, so when it closes, the kernel has closed the other side's sockets.
//!
//! - A peer's process counts as dead only on [`evidence`]: the link broke, the same address and port then
//!   refused a connection or responded as a new process of that node, and the old process has no connection
//!   open to this replica. A timeout is never evidence, nor is a name that now resolves elsewhere.
//! - The evidence is withdrawn if the process responds again.
//!
//! [`super::failover`] decides what follows from a crash. The listener opens first and closes last, and must
//! never be behind a proxy or a virtual address. Otherwise a refused connection would mean nothing.

pub(crate) mod evidence;
pub(crate) mod hello;
pub(crate) mod ip_finder;
pub(crate) mod latency;
pub(crate) mod link;
pub(crate) mod links;
pub(crate) mod listener;
mod outage_log;
pub(crate) mod peer_table;
pub(crate) mod release;
mod shared_port;

use quorate_types::{BootId, ClusterId, NodeId};

use release::Release;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProcessIdentity {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
    /// A random id of this process.
    pub(crate) boot: BootId,
    /// The highest feature level that this binary supports. The leader uses it to raise the cluster's level.
    pub(crate) feature_level_max: u32,
    pub(crate) release: Release,
}
