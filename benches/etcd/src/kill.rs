//! Kills the leader under an open loop of puts, and measures what a program that uses the `etcd-client` crate
//! sees.
//!
//! 1,000 puts are due per second, whether or not earlier ones have completed. The benchmark adds no retries.
//! Each round records:
//!
//! - the outage, from the kill to the first acknowledgement of a put sent after it;
//! - the longest time between two acknowledgements;
//! - the slowest put, which may have been in flight when the leader died;
//! - the failed puts.
//!
//! Acknowledged puts are not verified here. `quorate bench failover` and the cluster tests do that.

pub(crate) mod results;
#[cfg(feature = "etcd-client")]
mod rounds;

use quorate_bench::BenchError;

use crate::system::System;
use results::KillResults;

pub(crate) const IS_AVAILABLE: bool = cfg!(feature = "etcd-client");

/// Runs `rounds` rounds for each system and each client setup (all members, or one follower), alternately.
pub(crate) async fn run(systems: &[System], rounds: u32) -> Result<Vec<KillResults>, BenchError> {
    #[cfg(feature = "etcd-client")]
    return rounds::run(systems, rounds).await;
    #[cfg(not(feature = "etcd-client"))]
    Err(BenchError::Usage(format!(
        "{rounds} rounds with {} systems: built without the feature etcd-client",
        systems.len()
    )))
}
