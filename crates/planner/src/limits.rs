//! Limits on the work of one planner run.

/// How much one plan may read and change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Moves in one command: what applying it may take, some milliseconds.
    pub moves_per_command: usize,
    /// Moves in one plan.
    pub moves: usize,
    /// Commands of one plan that take works back from workers that are gone.
    pub reclaims: usize,
    /// Steps of chores in one plan.
    pub steps: usize,
    /// Free works of a kind that one plan looks at.
    pub looked_at: usize,
    /// Collections with several replicas that one plan divides workers for.
    pub divided: usize,
    /// Works that are on their way from one live worker to another at once.
    pub in_flight: usize,
    /// Works that the balancer has on their way to one worker at once.
    pub to_one: usize,
    /// Works of one worker that the balancer looks at before it tries the next worker.
    pub balance_looks: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            moves_per_command: 512,
            moves: 2_048,
            reclaims: 4,
            steps: 8,
            looked_at: 16_384,
            divided: 512,
            in_flight: 256,
            to_one: 16,
            balance_looks: 256,
        }
    }
}
