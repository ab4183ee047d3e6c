//! The configuration of a run, which the seed determines.

use std::time::Duration;

use quorate::{MemoryLatency, Profile, SnapshotEvery};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// The cluster's settings, its environment, and the kinds of load and faults.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RunConfig {
    pub(crate) replicas: usize,
    pub(crate) profile: Profile,
    pub(crate) snapshot: SnapshotEvery,
    pub(crate) disk: MemoryLatency,
    pub(crate) latency_max: Duration,
    /// Only processes, disks and clocks fail: no worker may lose its session.
    pub(crate) has_reliable_network: bool,
    /// Only liveness links (for crash detection) fail, so the leader may change only by a transfer.
    pub(crate) breaks_only_liveness: bool,
    /// Voters are removed from the cluster and later rejoin.
    pub(crate) changes_members: bool,
    /// Large values are written, and links get congested. Only some runs do so, because a large state makes
    /// snapshots rare.
    pub(crate) has_large_values: bool,
    /// One etcd client compacts and reads large responses. It replaces the usual etcd clients, whose checker
    /// needs the whole history.
    pub(crate) uses_bulk_client: bool,
    /// The etcd clients connect through `quorate proxy`.
    pub(crate) uses_proxy: bool,
    /// The first fault is a period in which all disks are slow. That period fits into a run only with the
    /// shortest timeouts.
    pub(crate) has_slow_period: bool,
}

impl RunConfig {
    pub(crate) fn from_seed(seed: u64) -> Self {
        // A separate generator, so that changing the config does not change the faults.
        let mut rng = StdRng::seed_from_u64(seed ^ 0x5ead);
        let mut one_of = |choices: &[u64]| choices[rng.random_range(0..choices.len())];
        let ms = Duration::from_millis;
        let breaks_only_liveness = seed % 10 == 6;
        let has_slow_period = seed % 5 == 4;
        Self {
            replicas: if seed.is_multiple_of(4) { 5 } else { 3 },
            profile: if one_of(&[0, 1]) == 0 || has_slow_period {
                Profile::Lan
            } else {
                Profile::Zone
            },
            // Each snapshot holds the whole change history, so more frequent ones would dominate the run.
            snapshot: SnapshotEvery {
                entries: one_of(&[60, 150, 400]),
                keep: one_of(&[0, 20, 100]),
            },
            disk: MemoryLatency {
                max: ms(one_of(&[1, 3, 10])),
                ..MemoryLatency::default()
            },
            latency_max: ms(one_of(&[2, 5, 10])),
            has_reliable_network: seed % 5 == 3,
            breaks_only_liveness,
            changes_members: seed % 3 == 2 && !breaks_only_liveness && !has_slow_period,
            has_large_values: seed % 5 == 2,
            uses_bulk_client: seed % 10 == 2,
            uses_proxy: seed % 7 < 4 && seed % 10 != 2,
            has_slow_period,
        }
    }
}
