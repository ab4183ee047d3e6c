//! openraft's types and configuration, and its adapters to our log, state machine and runtime.

pub(crate) mod catch_ups;
pub(crate) mod config;
mod dropped_snapshot;
pub(crate) mod instance;
pub(crate) mod log;
pub(crate) mod membership;
mod retention;
pub(crate) mod runtime;
pub(crate) mod snapshot_policy;
pub(crate) mod state_machine;
pub(crate) mod types;
pub(crate) mod workarounds;

#[cfg(test)]
mod follower_tests;
#[cfg(test)]
mod suite;
