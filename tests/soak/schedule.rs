//! The fault schedule, which depends only on a seed.
//!
//! Kinds are drawn from a shuffled deck, so that all occur equally often. Network, clock and single-process
//! faults sometimes come in pairs, and all others alone. A fault targets either the leader or a follower, and
//! the cluster resolves that to a host when it injects the fault.

use std::str::FromStr;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

const STEPS_PER_ROUND: usize = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FaultKind {
    Kill,
    Pause,
    Partition,
    OneWayPartition,
    ConnectionReset,
    PacketLoss,
    SlowNetwork,
    ClockJump,
    FullDisk,
    DiskError,
    ReadOnlyDisk,
    PowerCut,
    AllLosePower,
    RollingRestart,
    ReplaceMember,
}

impl FaultKind {
    pub(crate) const ALL: [Self; 15] = [
        Self::Kill,
        Self::Pause,
        Self::Partition,
        Self::OneWayPartition,
        Self::ConnectionReset,
        Self::PacketLoss,
        Self::SlowNetwork,
        Self::ClockJump,
        Self::FullDisk,
        Self::DiskError,
        Self::ReadOnlyDisk,
        Self::PowerCut,
        Self::AllLosePower,
        Self::RollingRestart,
        Self::ReplaceMember,
    ];

    /// Returns the kind's name on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Partition => "partition",
            Self::OneWayPartition => "one-way",
            Self::ConnectionReset => "reset",
            Self::PacketLoss => "loss",
            Self::SlowNetwork => "slow",
            Self::ClockJump => "clock",
            Self::FullDisk => "full-disk",
            Self::DiskError => "disk-error",
            Self::ReadOnlyDisk => "read-only",
            Self::PowerCut => "power-cut",
            Self::AllLosePower => "blackout",
            Self::RollingRestart => "restart",
            Self::ReplaceMember => "replace",
        }
    }

    pub(crate) fn description(self) -> &'static str {
        match self {
            Self::Kill => "process killed (SIGKILL)",
            Self::Pause => "process hung (SIGSTOP)",
            Self::Partition => "cut off from the other replicas",
            Self::OneWayPartition => "cut off in one direction",
            Self::ConnectionReset => "all connections reset and refused",
            Self::PacketLoss => "packets lost (5 to 35 %)",
            Self::SlowNetwork => "network slow (messages late by up to a second)",
            Self::ClockJump => "clock jumps (up to ten minutes, both ways)",
            Self::FullDisk => "disk full",
            Self::DiskError => "disk fails under the running process",
            Self::ReadOnlyDisk => "file system turns read-only under the running process",
            Self::PowerCut => "power cut: unsynced data is lost",
            Self::AllLosePower => "power cut of all replicas at once",
            Self::RollingRestart => "rolling restart",
            Self::ReplaceMember => "directory lost, member replaced",
        }
    }

    fn can_combine(self) -> bool {
        matches!(
            self,
            Self::Kill
                | Self::Pause
                | Self::Partition
                | Self::OneWayPartition
                | Self::ConnectionReset
                | Self::PacketLoss
                | Self::SlowNetwork
                | Self::ClockJump
        )
    }
}

impl FromStr for FaultKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|kind| kind.name() == text);
        found.ok_or_else(|| format!("choose from {}", Self::ALL.map(Self::name).join(", ")))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    Leader,
    /// The follower at this index, modulo their number.
    Follower(usize),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ScheduledFault {
    pub(crate) kind: FaultKind,
    pub(crate) target: Target,
    /// A random number that determines the fault's direction, rate or size.
    pub(crate) parameter: u32,
}

/// Faults that begin and end together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) faults: Vec<ScheduledFault>,
    pub(crate) duration_ms: u64,
    pub(crate) pause_after_ms: u64,
}

pub(crate) struct Schedule {
    rng: StdRng,
    kinds: Vec<FaultKind>,
    deck: Vec<FaultKind>,
    allows_pairs: bool,
}

impl Schedule {
    /// Creates a schedule of these kinds. There must be at least one.
    pub(crate) fn new(seed: u64, kinds: &[FaultKind]) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed),
            kinds: kinds.to_vec(),
            deck: Vec::new(),
            allows_pairs: true,
        }
    }

    pub(crate) fn one_fault_at_a_time(mut self) -> Self {
        self.allows_pairs = false;
        self
    }

    pub(crate) fn round(&mut self) -> Vec<Step> {
        (0..STEPS_PER_ROUND).map(|_| self.step()).collect()
    }

    fn step(&mut self) -> Step {
        let mut faults = vec![self.fault(|_| true)];
        if self.allows_pairs
            && faults[0].kind.can_combine()
            && self.rng.random_range(0..3) == 0
            && self.deck.iter().any(|kind| kind.can_combine())
        {
            faults.push(self.fault(FaultKind::can_combine));
        }
        Step {
            faults,
            duration_ms: self.rng.random_range(200..3_500),
            pause_after_ms: self.rng.random_range(0..1_500),
        }
    }

    /// Draws the next fault whose kind satisfies `is_allowed`.
    fn fault(&mut self, is_allowed: impl Fn(FaultKind) -> bool) -> ScheduledFault {
        if self.deck.is_empty() {
            self.deck.clone_from(&self.kinds);
            self.deck.shuffle(&mut self.rng);
        }
        let index = self
            .deck
            .iter()
            .rposition(|kind| is_allowed(*kind))
            .unwrap_or_default();
        let kind = self.deck.remove(index);
        let target = match self.rng.random_range(0..2) {
            0 => Target::Leader,
            _ => Target::Follower(self.rng.random_range(0..4)),
        };
        ScheduledFault {
            kind,
            target,
            parameter: self.rng.random_range(0..1_000),
        }
    }
}

/// Tests that schedules are reproducible and fair, and combine only the allowed kinds.
pub(crate) fn self_test() {
    let all = |seed| {
        let mut schedule = Schedule::new(seed, &FaultKind::ALL);
        (0..FaultKind::ALL.len())
            .flat_map(|_| schedule.round())
            .collect::<Vec<_>>()
    };
    assert_eq!(all(7), all(7), "the seed determines the schedule");
    assert_ne!(all(7), all(8), "another seed gives another schedule");
    for kind in FaultKind::ALL {
        let faults: Vec<ScheduledFault> = all(7).into_iter().flat_map(|step| step.faults).collect();
        let count = faults.iter().filter(|fault| fault.kind == kind).count();
        assert!(
            (6..=9).contains(&count),
            "{kind:?} occurs {count} times in {}",
            faults.len()
        );
    }
    let paired = all(7).into_iter().filter(|step| step.faults.len() > 1);
    let pairs: Vec<Step> = paired.collect();
    assert!(pairs.len() > 5, "some faults are paired");
    let is_combinable = |step: &Step| step.faults.iter().all(|fault| fault.kind.can_combine());
    assert!(pairs.iter().all(is_combinable), "{pairs:?}");
}
