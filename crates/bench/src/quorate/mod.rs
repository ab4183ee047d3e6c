//! Quorate under test: a local cluster, the measured client, and a control client.

mod catalog;
mod cluster;
mod fill;
mod restart;
mod target;

pub(crate) use catalog::{create_database, small_collection};
pub(crate) use cluster::{NAME, QuorateCluster};
pub(crate) use fill::{ballast, objects};
pub(crate) use restart::restart_times;
pub(crate) use target::ROUND_CAPACITY;
