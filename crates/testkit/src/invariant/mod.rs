//! Invariants of a cluster, each with its own small checker.
//!
//! The caller feeds a checker requests, responses and observations in the order in which they happened, and
//! the checker describes any violation. Checkers do no I/O, so they serve both the simulation and tests with
//! real processes. Reads and writes of keys are checked by [`crate::checker`].

pub mod holders;
pub mod logs;
pub mod rows;
pub mod timestamps;
pub mod unique_ids;
pub mod watches;
