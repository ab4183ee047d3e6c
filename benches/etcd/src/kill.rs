//! Kills the leader under an open loop of puts, and measures what a program that uses the `etcd-client` crate
//! sees.
//!
//! 1,000 puts are due per second, whether or not earlier ones have completed. Only that crate retries. Each
//! round records:
//!
//! - the gap, from the kill to the first acknowledgement of a put sent after it;
//! - the longest silence between two acknowledgements;
//! - the slowest put, which may have been in flight when the leader died;
//! - the failed puts.
//!
//! Acknowledged puts are not verified here. `quorate bench failover` and the cluster tests do that.

#[cfg(feature = "etcd-client")]
mod rounds;

use quorate_bench::{BenchError, Percentiles};

use crate::plan::SystemKind;
use crate::system::System;

/// Whether this build includes `etcd-client`.
pub(crate) const IS_BUILT: bool = cfg!(feature = "etcd-client");

/// The members whose addresses the client is given.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Endpoints {
    /// All three.
    All,
    /// One follower, which survives the kill.
    Follower,
}

impl Endpoints {
    #[cfg_attr(not(feature = "etcd-client"), allow(dead_code, reason = "rounds alone"))]
    const BOTH: [Self; 2] = [Self::All, Self::Follower];

    /// The name used in reports.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::All => "all three",
            Self::Follower => "follower",
        }
    }
}

/// The results of all rounds for one system and one choice of endpoints.
#[derive(Debug)]
pub(crate) struct Kills {
    pub(crate) which: SystemKind,
    pub(crate) known_endpoints: Endpoints,
    pub(crate) rounds: u32,
    pub(crate) gaps_ns: Vec<u64>,
    pub(crate) silences_ns: Vec<u64>,
    pub(crate) slowest_ns: Vec<u64>,
    /// Rounds in which the system did not recover from the kill in time.
    pub(crate) unrecovered: u32,
    pub(crate) failed: u64,
    pub(crate) first_failure: Option<String>,
    pub(crate) puts: u64,
    /// Puts that were sent more than a millisecond late.
    pub(crate) late: u64,
}

impl Kills {
    #[cfg_attr(not(feature = "etcd-client"), allow(dead_code, reason = "rounds and tests"))]
    pub(crate) fn new(which: SystemKind, known_endpoints: Endpoints) -> Self {
        Self {
            which,
            known_endpoints,
            rounds: 0,
            gaps_ns: Vec::new(),
            silences_ns: Vec::new(),
            slowest_ns: Vec::new(),
            unrecovered: 0,
            failed: 0,
            first_failure: None,
            puts: 0,
            late: 0,
        }
    }

    pub(crate) fn gap_ms(&self) -> Option<Percentiles> {
        Percentiles::of_ns(&self.gaps_ns)
    }

    pub(crate) fn silence_ms(&self) -> Option<Percentiles> {
        Percentiles::of_ns(&self.silences_ns)
    }

    pub(crate) fn slowest_ms(&self) -> Option<Percentiles> {
        Percentiles::of_ns(&self.slowest_ns)
    }
}

/// Runs `rounds` rounds for each system and each choice of endpoints, alternating between them.
pub(crate) async fn run(systems: &[System], rounds: u32) -> Result<Vec<Kills>, BenchError> {
    #[cfg(feature = "etcd-client")]
    return rounds::run(systems, rounds).await;
    #[cfg(not(feature = "etcd-client"))]
    Err(BenchError::Usage(format!(
        "{rounds} rounds with {} systems: built without the feature etcd-client",
        systems.len()
    )))
}
