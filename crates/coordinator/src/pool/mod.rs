//! Pools of users' own work items.
//!
//! Each pool has its own session and work tables, in a [`Scope`](quorate_state::Scope). There its workers are data
//! nodes, and each item is the only data channel of a collection id that is allocated for it. So the planner and the
//! handlers for work apply to pools as they are, and no listing, watch or verdict mixes a pool with anything else.

pub(crate) mod audit;
pub(crate) mod command;
pub(crate) mod owner;
pub(crate) mod row;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
