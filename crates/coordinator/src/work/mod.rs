//! Work items (channels, segments and index tasks), and their assignment to workers.
//!
//! An exclusive work item (a data channel or an index task) goes to the next worker only after its holder
//! has released it or is gone. Any other item is taken from its holder only after the next worker has loaded
//! it, so it is always served. A report counts only if it comes from the worker's current session. Replicated
//! tables index the unassigned items and each worker's assignments, so the planner never scans all items, and
//! a new leader need not rebuild any state.
//!
//! Other modules change work items with [`create_or_update`], [`bump_generation`] and [`retire`]. The planner
//! on the leader chooses the workers, its moves are only validated here, and the workers report the outcome.
//!
//! `state` defines the state transitions, `update` maintains the assignments and the queue of unassigned
//! items, `worker` tracks each worker's load, and `job` stores background jobs.

pub(crate) mod audit;
pub(crate) mod command;
pub(crate) mod copy;
pub(crate) mod crashes;
pub(crate) mod drains;
pub(crate) mod failure;
pub(crate) mod faults;
pub(crate) mod item;
pub(crate) mod item_health;
pub(crate) mod job;
pub(crate) mod leadership;
mod legacy;
pub(crate) mod lost_session;
pub(crate) mod name;
pub(crate) mod policy;
pub(crate) mod progress;
pub(crate) mod row;
pub(crate) mod runs;
pub(crate) mod served;
pub(crate) mod state;
pub(crate) mod target;
#[cfg(test)]
mod tests;
pub(crate) mod update;
pub(crate) mod worker;
pub(crate) mod worker_health;

pub(crate) use row::{next_after, of_collection, of_kind, of_scope, unassigned, work_state};
pub(crate) use served::{
    has_reported_held, replica_segments, replica_served_by, segments_page, served_segments,
};
pub(crate) use update::{bump_generation, create_or_update, retire};
