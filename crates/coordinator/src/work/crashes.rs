//! The facts about the crashes that an item was in. The planner decides what follows from them.

use quorate_format::v1;
use quorate_state::stored_struct;
use quorate_types::LogTime;

/// The crashes of an item's holders since its last lasting run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Crashes {
    /// At least 1.
    pub count: u32,
    /// The worker of the first crash was still alive at this time.
    pub since: LogTime,
    /// When the last session ended.
    pub last_at: LogTime,
    /// Whether a survivor of the first crash has crashed too. Until then, one bad worker explains them all.
    pub has_spread: bool,
    /// `None` if the item has been ready since it was last in a crash while loading.
    pub loads: Option<LoadCrashes>,
    /// Whether the leader has set the item aside since the last crash.
    pub has_verdict: bool,
}

/// The crashes since an item was last ready.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoadCrashes {
    /// At least 1.
    pub count: u32,
    /// How many items loaded together at the last one. For an item that loads apart, only its like count.
    pub together: u64,
    /// Whether the worker of the last one had loaded another item since the crashes began.
    pub others_loaded: bool,
    /// How often the item was alone on such a worker.
    pub alone: u32,
    /// The last of those workers. It still counts after its restart, when nothing else may be left to load.
    alone_on: String,
}

impl Crashes {
    /// Whether a session that opened at this time was already running at the first crash.
    pub fn is_survivor(&self, opened_at: LogTime) -> bool {
        opened_at <= self.since
    }
}

impl LoadCrashes {
    pub(crate) fn add(&mut self, worker: &str, together: u64, others_loaded: bool) {
        self.count = self.count.saturating_add(1);
        self.together = together;
        self.others_loaded = others_loaded || self.alone_on == worker;
        if self.was_alone() {
            self.alone = self.alone.saturating_add(1);
            worker.clone_into(&mut self.alone_on);
        }
    }

    /// Whether the last crash counts in `alone`.
    pub fn was_alone(&self) -> bool {
        self.together == 1 && self.others_loaded
    }
}

stored_struct! {
    Crashes <=> v1::WorkCrashes { count, has_spread, loads, has_verdict; since_ms: since, last_at_ms: last_at }
    LoadCrashes <=> v1::LoadCrashes { count, together, others_loaded, alone, alone_on }
}
