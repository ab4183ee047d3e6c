//! The workload of `quorate dev`: a catalog, workers with sessions, writes and reads.
//!
//! The workload is light enough for a laptop. `quorate bench` measures a cluster's limits.

pub(super) mod catalog;
pub(super) mod reads;
pub(super) mod rows;
pub(super) mod workers;
pub(super) mod writes;
