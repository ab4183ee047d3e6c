//! The results of the benchmark that kills the leader once per round while a client sends puts.

use quorate_bench::Percentiles;

use crate::plan::SystemKind;

/// The members whose addresses the client is given.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Endpoints {
    All,
    /// One follower, which survives the kill.
    Follower,
}

impl Endpoints {
    #[cfg_attr(
        not(feature = "etcd-client"),
        allow(dead_code, reason = "only the rounds use it")
    )]
    pub(super) const BOTH: [Self; 2] = [Self::All, Self::Follower];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::All => "all three",
            Self::Follower => "follower",
        }
    }
}

/// The results of all rounds for one system and one choice of endpoints.
#[derive(Debug)]
pub(crate) struct KillResults {
    pub(crate) kind: SystemKind,
    pub(crate) known_endpoints: Endpoints,
    pub(crate) rounds: u32,
    /// For each round, the time from the kill to the first acknowledgement of a put sent after it.
    pub(crate) outages_ns: Vec<u64>,
    /// For each round, the longest time between two acknowledgements.
    pub(crate) longest_between_acks_ns: Vec<u64>,
    pub(crate) slowest_puts_ns: Vec<u64>, // For each round, the latency of the slowest put.
    /// Rounds in which the system did not recover from the kill in time.
    pub(crate) unrecovered: u32,
    pub(crate) failed: u64,
    pub(crate) first_failure: Option<String>,
    pub(crate) puts: u64,
    /// Puts that were sent more than a millisecond late.
    pub(crate) sent_late: u64,
}

impl KillResults {
    #[cfg_attr(
        not(feature = "etcd-client"),
        allow(dead_code, reason = "only the rounds and tests use it")
    )]
    pub(crate) fn new(kind: SystemKind, known_endpoints: Endpoints) -> Self {
        Self {
            kind,
            known_endpoints,
            rounds: 0,
            outages_ns: Vec::new(),
            longest_between_acks_ns: Vec::new(),
            slowest_puts_ns: Vec::new(),
            unrecovered: 0,
            failed: 0,
            first_failure: None,
            puts: 0,
            sent_late: 0,
        }
    }

    pub(crate) fn outage_ms(&self) -> Option<Percentiles> {
        Percentiles::of_ns(&self.outages_ns)
    }

    pub(crate) fn longest_between_acks_ms(&self) -> Option<Percentiles> {
        Percentiles::of_ns(&self.longest_between_acks_ns)
    }

    pub(crate) fn slowest_put_ms(&self) -> Option<Percentiles> {
        Percentiles::of_ns(&self.slowest_puts_ns)
    }
}
