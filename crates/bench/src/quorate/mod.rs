//! Quorate under test: a local cluster, the measured client, and a control client.

mod fill;
mod group;
mod restart;
mod target;

pub(crate) use fill::{ballast, objects, small_collection};
pub(crate) use group::{Group, NAME, create_database};
pub(crate) use restart::restart_times;
pub(crate) use target::ROUND_CAPACITY;
