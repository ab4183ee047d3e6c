//! Limits on the work of one planner run.

/// How much one plan may read and change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Moves in one command, so that applying it takes only a few milliseconds.
    pub moves_per_command: usize,
    /// Moves in one plan.
    pub moves: usize,
    /// Commands in one plan that reclaim the assignments of lost workers.
    pub reclaims: usize,
    /// Steps of background jobs in one plan.
    pub steps: usize,
    /// Unassigned assignments of one kind that a plan examines.
    pub scanned: usize,
    /// Collections with several replicas for which one plan splits the workers.
    pub splits: usize,
    /// Moves in flight between live workers.
    pub in_flight: usize,
    /// Moves in flight to one worker, beyond which the balancer starts no more.
    pub per_worker: usize,
    /// Assignments of one worker that the balancer examines before it tries the next worker.
    pub balance_scans: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            moves_per_command: 512,
            moves: 2_048,
            reclaims: 4,
            steps: 8,
            scanned: 16_384,
            splits: 512,
            in_flight: 256,
            per_worker: 16,
            balance_scans: 256,
        }
    }
}
