//! Keeps a replica below its memory limit: returns unused memory, and rejects growth when that is not enough.
//!
//! Like the quota, this acts before a write is proposed. An entry in the log is always applied.

pub(crate) mod gauge;
pub(crate) mod monitor;
pub(crate) mod usage;
