//! What differs between seeds apart from the faults.

use std::time::Duration;

use quorate::{MemoryLatency, Profile, SnapshotEvery};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// A group and its surroundings.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    pub(crate) replicas: usize,
    pub(crate) profile: Profile,
    pub(crate) snapshot: SnapshotEvery,
    pub(crate) disk: MemoryLatency,
    pub(crate) latency_max: Duration,
    /// Only processes, disks and clocks fail: no worker may lose its session.
    pub(crate) network_is_safe: bool,
    /// Only liveness links fail: no leader may go that was not asked to.
    pub(crate) spares_leaders: bool,
    /// Voters are removed and come back.
    pub(crate) changes_members: bool,
    /// Large values are written, and links get congested. Not in every run, because a large state has few snapshots.
    pub(crate) is_bulky: bool,
    /// etcd's client compacts and reads large responses. It replaces the usual clients, whose checker needs the whole history.
    pub(crate) compacts: bool,
}

impl Shape {
    pub(crate) fn draw(seed: u64) -> Self {
        // A generator of its own, so that another shape does not move the faults.
        let mut rng = StdRng::seed_from_u64(seed ^ 0x5ead);
        let mut one_of = |choices: &[u64]| choices[rng.random_range(0..choices.len())];
        let ms = Duration::from_millis;
        let spares_leaders = seed % 10 == 6;
        Self {
            replicas: if seed.is_multiple_of(4) { 5 } else { 3 },
            profile: if one_of(&[0, 1]) == 0 {
                Profile::Lan
            } else {
                Profile::Zone
            },
            // Each has the whole history of changes in it: with fewer entries between them a run would do little else.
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
            changes_members: seed % 3 == 2 && !spares_leaders,
            is_bulky: seed % 5 == 2,
            compacts: seed % 10 == 2,
        }
    }
}
