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
    OneWay,
    Reset,
    Loss,
    Slow,
    Clock,
    FullDisk,
    DiskError,
    ReadOnly,
    PowerCut,
    AllLosePower,
    Restart,
    Replace,
}

impl FaultKind {
    pub(crate) const ALL: [Self; 15] = [
        Self::Kill,
        Self::Pause,
        Self::Partition,
        Self::OneWay,
        Self::Reset,
        Self::Loss,
        Self::Slow,
        Self::Clock,
        Self::FullDisk,
        Self::DiskError,
        Self::ReadOnly,
        Self::PowerCut,
        Self::AllLosePower,
        Self::Restart,
        Self::Replace,
    ];

    /// Returns the kind's name on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Partition => "partition",
            Self::OneWay => "one-way",
            Self::Reset => "reset",
            Self::Loss => "loss",
            Self::Slow => "slow",
            Self::Clock => "clock",
            Self::FullDisk => "full-disk",
            Self::DiskError => "disk-error",
            Self::ReadOnly => "read-only",
            Self::PowerCut => "power-cut",
            Self::AllLosePower => "blackout",
            Self::Restart => "restart",
            Self::Replace => "replace",
        }
    }

    pub(crate) fn description(self) -> &'static str {
        match self {
            Self::Kill => "process killed (SIGKILL)",
            Self::Pause => "process hung (SIGSTOP)",
            Self::Partition => "cut off from the other replicas",
            Self::OneWay => "cut off in one direction",
            Self::Reset => "all connections reset and refused",
            Self::Loss => "packets lost (5 to 35 %)",
            Self::Slow => "network slow (messages late by up to a second)",
            Self::Clock => "clock jumps (up to ten minutes, both ways)",
            Self::FullDisk => "disk full",
            Self::DiskError => "disk fails under the running process",
            Self::ReadOnly => "file system turns read-only under the running process",
            Self::PowerCut => "power cut: unsynced data is lost",
            Self::AllLosePower => "power cut of all replicas at once",
            Self::Restart => "rolling restart",
            Self::Replace => "directory lost, member replaced",
        }
    }

    /// Returns whether this kind may be combined with another fault.
    fn can_combine(self) -> bool {
        matches!(
            self,
            Self::Kill
                | Self::Pause
                | Self::Partition
                | Self::OneWay
                | Self::Reset
                | Self::Loss
                | Self::Slow
                | Self::Clock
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
    /// A random number for the fault's parameters, such as a direction or a rate.
    pub(crate) roll: u32,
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
    has_pairs: bool,
}

impl Schedule {
    /// Creates a schedule of these kinds. There must be at least one.
    pub(crate) fn new(seed: u64, kinds: &[FaultKind]) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed),
            kinds: kinds.to_vec(),
            deck: Vec::new(),
            has_pairs: true,
        }
    }

    pub(crate) fn one_fault_at_a_time(mut self) -> Self {
        self.has_pairs = false;
        self
    }

    pub(crate) fn round(&mut self) -> Vec<Step> {
        (0..STEPS_PER_ROUND).map(|_| self.step()).collect()
    }

    fn step(&mut self) -> Step {
        let mut faults = vec![self.fault(|_| true)];
        if self.has_pairs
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
            roll: self.rng.random_range(0..1_000),
        }
    }
}

/// Tests that schedules are reproducible and fair, and combine only the allowed kinds.
pub(crate) fn check() {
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
