//! The request layer: accepts writes and reads at any replica, batches them, and forwards them to the leader.

pub(crate) mod admission;
pub(crate) mod batcher;
pub(crate) mod clock;
pub(crate) mod forward;
pub(crate) mod messages;
pub(crate) mod proposer;
pub(crate) mod read_index;
pub(crate) mod routing;
