//! Runs a local Quorate cluster for the benchmarks, preloads it, and sends the measured writes.

mod catalog;
mod cluster;
mod fill;
mod restart;
mod target;

pub(crate) use catalog::{create_database, small_collection};
pub(crate) use cluster::{QuorateCluster, SYSTEM_NAME};
pub(crate) use fill::{create_ballast, create_objects};
pub(crate) use restart::measure_restarts;
pub(crate) use target::ROUND_CAPACITY;
