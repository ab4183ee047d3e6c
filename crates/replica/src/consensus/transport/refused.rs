//! The members that run too old a release, as their liveness links have found.
//!
//! Such a member gets no Raft message, and its calls are rejected. To Raft that is a partition, which is safe.
//! Its own liveness link is still served, so it does not take this replica for crashed.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_types::{BootId, NodeId};
use tonic::Status;

#[derive(Debug, Default)]
pub(crate) struct RefusedPeers(Mutex<BTreeMap<NodeId, BootId>>);

impl RefusedPeers {
    /// Returns whether this process was not refused before.
    pub(crate) fn insert(&self, node: NodeId, boot: BootId) -> bool {
        self.0.lock().insert(node, boot) != Some(boot)
    }

    pub(crate) fn remove(&self, node: NodeId) {
        self.0.lock().remove(&node);
    }

    pub(crate) fn check(&self, node: NodeId) -> Result<(), Status> {
        match self.0.lock().contains_key(&node) {
            true => Err(Status::failed_precondition(format!(
                "node {node} runs too old a release"
            ))),
            false => Ok(()),
        }
    }
}
