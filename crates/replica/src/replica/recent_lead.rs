//! Lets a leader vouch for its own state without a read barrier.

use std::time::Duration;

use super::handle::Replica;

/// Waits until `replica` leads, and its state has every write that was acknowledged more than `age` ago. Returns `None`
/// if it has not started, or stops.
pub async fn wait_for_recent_lead(replica: &Replica, age: Duration) -> Option<()> {
    replica
        .components()
        .ok()?
        .consensus
        .wait_for_recent_majority(age)
        .await
}
