//! Finds a replica that runs but is far slower than the others, whether by its network, its CPU or its disk.
//!
//! Heartbeats are small and have their own connection, so they pass where entries do not. Each replica therefore
//! [`probe`]s its peers on the connection that carries entries, and samples the [`delays`] of those probes and of its
//! disk. The responses carry each peer's own figures, from which every replica derives the same [`verdict`].
//!
//! A *degraded* replica is the last choice in elections and transfers. If it leads, its followers replace it as they
//! replace a silent leader, subject to a [`backoff`]. Like all of `failover`, this only decides when an election starts.

mod backoff;
pub(crate) mod candidacy;
pub(crate) mod delays;
pub(crate) mod fitness;
pub(crate) mod monitor;
mod probe;
pub(crate) mod table;
pub(crate) mod verdict;
