//! Runs a real etcd for comparison: its processes, and a client that fails over as fast as etcd allows.

mod client;
mod cluster;
mod endpoint;
mod members;
#[cfg(test)]
mod tests;
mod timing;

pub(crate) use cluster::EtcdCluster;
pub use endpoint::{Endpoint, wait_for_stable_leader};
pub use members::{EtcdMember, EtcdMembers};
pub use timing::EtcdTiming;
