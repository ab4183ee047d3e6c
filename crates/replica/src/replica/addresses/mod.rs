//! Finds out whether members are at their addresses in the membership, and what to do about those that are not.
//!
//! A data directory at another address has either moved or been copied, and only the operator knows which.
//! The operator says "moved" with `member update`, or, when that has no quorum, by listing the new address in
//! the configuration of a replica that takes part in the cluster.

pub(super) mod advice;
pub(super) mod locator;
pub(super) mod monitor;
