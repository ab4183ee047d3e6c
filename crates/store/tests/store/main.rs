//! Tests both stores, on disk and in memory: shared behaviour, comparison with a model, and damaged files.
#![allow(clippy::unwrap_used, missing_docs)]

mod behaviour;
mod damage;
mod earlier_releases;
mod etcd_fence;
mod lost_lock;
mod model;
mod permissions;
mod repair;
mod simulated;
#[path = "../support/mod.rs"]
mod support;
