//! Work items (channels, segments and index tasks), and their assignment to workers.
//!
//! An exclusive [`Work`] item (a data channel or an index task) goes to the next worker only after its holder
//! has released it or is gone. Any other item is taken from its holder only after the next worker has loaded
//! it, so it is always served. A report counts only if it comes from the worker's current session. Replicated
//! tables index the unassigned items and each worker's assignments, so the planner never scans all items, and
//! a new leader need not rebuild any state.
//!
//! Other modules create and change work items ([`ensure`], [`bump_generation`], [`retire`]). The planner on
//! the leader chooses their workers ([`assign`]), and this module only validates its moves. Workers report
//! the outcome ([`report`]).
//!
//! `state` defines the state transitions, `update` maintains the assignments and the queue of unassigned
//! items, `worker` tracks each worker's load, and `job` stores background jobs.

pub(crate) mod audit;
pub(crate) mod command;
pub(crate) mod item;
pub(crate) mod job;
pub(crate) mod leadership;
pub(crate) mod row;
pub(crate) mod served;
pub(crate) mod state;
#[cfg(test)]
mod tests;
pub(crate) mod update;
pub(crate) mod worker;

pub(crate) use row::{next_after, of_collection, of_kind, of_scope, unassigned, work_state};
pub(crate) use served::{has_reported_held, held_segments, replica_at, segments, segments_page};
pub(crate) use update::{bump_generation, ensure, retire};
