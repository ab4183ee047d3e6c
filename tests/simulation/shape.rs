//! The configuration of a run, which the seed determines.

use std::time::Duration;

use quorate::{MemoryLatency, Profile, SnapshotEvery};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// The cluster's settings, its environment, and the kinds of load and faults.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    pub(crate) replicas: usize,
    pub(crate) profile: Profile,
    pub(crate) snapshot: SnapshotEvery,
    pub(crate) disk: MemoryLatency,
    pub(crate) latency_max: Duration,
    /// Only processes, disks and clocks fail: no worker may lose its session.
    pub(crate) network_is_safe: bool,
    /// Only liveness links fail, so the leader may change only by a transfer.
    pub(crate) spares_leaders: bool,
    /// Voters are removed and come back.
    pub(crate) changes_members: bool,
    /// Large values are written, and links get congested. Not in every run, because a large state has few
    /// snapshots.
    pub(crate) is_bulky: bool,
    /// etcd's client compacts and reads large responses. It replaces the usual clients, whose checker needs
    /// the whole history.
    pub(crate) compacts: bool,
    /// The faults begin with a checked period in which all disks are slow. It fits into a run only with the
    /// shortest timeouts.
    pub(crate) has_slow_period: bool,
}

impl Shape {
    pub(crate) fn draw(seed: u64) -> Self {
        // A separate generator, so that changing the shape does not change the faults.
        let mut rng = StdRng::seed_from_u64(seed ^ 0x5ead);
        let mut one_of = |choices: &[u64]| choices[rng.random_range(0..choices.len())];
        let ms = Duration::from_millis;
        let spares_leaders = seed % 10 == 6;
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
            network_is_safe: seed % 5 == 3,
            spares_leaders,
            changes_members: seed % 3 == 2 && !spares_leaders && !has_slow_period,
            is_bulky: seed % 5 == 2,
            compacts: seed % 10 == 2,
            has_slow_period,
        }
    }
}
