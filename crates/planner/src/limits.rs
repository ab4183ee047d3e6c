//! Limits on the work of one planner run, and on how often a rule that scans is repeated.

/// A rule that need not see everything at once reads so many items, workers or collections in one run.
pub(crate) const SAMPLE_MAX: usize = 16;
/// The pause between two parts of one scan.
pub(crate) const SCAN_PAUSE_MS: u64 = 100;
/// The time until a scan that has found nothing begins again.
pub(crate) const RESCAN_MS: u64 = 1_000;

/// How much one plan may read and change. A move gives a work item, such as a segment, to a worker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of moves in one command, so that applying it takes only a few milliseconds.
    pub moves_per_command: usize,
    /// The maximum number of moves in one plan.
    pub moves_per_plan: usize,
    /// The maximum number of commands in one plan that reclaim the assignments of lost workers. Together they
    /// reclaim about `moves_per_plan` at most.
    pub reclaims_per_plan: usize,
    /// The maximum number of background job steps in one plan.
    pub job_steps_per_plan: usize,
    /// The maximum number of unassigned work items of each kind that a plan examines.
    pub unassigned_scan_max: usize,
    /// The maximum number of collections whose query nodes one plan divides among their replicas.
    pub splits_per_plan: usize,
    /// The maximum number of moves in flight between live workers.
    pub moves_in_flight: usize,
    /// The balancer starts no move to a worker that already has this many moves in flight to it.
    pub moves_per_worker: usize,
    /// How many assignments of one worker the balancer examines before it tries the next worker.
    pub balance_scan_max: usize,
    /// A longer gap between two runs is a pause of the leader, in which the deadlines of workers do not run.
    pub run_gap_max_ms: u64,
    /// Whether dropped segments and indexes may be purged by their age. False while that may be due to a wrong clock.
    pub may_purge: bool,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            moves_per_command: 512,
            moves_per_plan: 2_048,
            reclaims_per_plan: 128,
            job_steps_per_plan: 8,
            unassigned_scan_max: 16_384,
            splits_per_plan: 512,
            moves_in_flight: 256,
            moves_per_worker: 16,
            balance_scan_max: 256,
            run_gap_max_ms: 1_000,
            may_purge: true,
        }
    }
}
