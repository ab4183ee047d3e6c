//! The health of the embedding program on this replica.
//!
//! - `state` is what views, tasks and calls have recorded, and says whether leader code may run.
//! - `problem`, `metrics` and `report` present it to operators and to the other replicas.

pub(crate) mod closures;
pub(crate) mod metrics;
pub(crate) mod problem;
pub(crate) mod report;
pub(crate) mod reserved_keys;
pub(crate) mod state;
pub(crate) mod tasks;
