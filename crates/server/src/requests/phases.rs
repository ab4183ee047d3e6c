//! Divides the time of a call among its phases.
//!
//! Phases nest and overlap: a handler contains its transactions, and may run several at once. Each instant counts for
//! only one of the open phases, so the times never add up to more than the call's.

use std::time::Duration;

use quorate_host::request::Phase;
use tokio::time::Instant;

pub(super) struct PhaseTimes {
    /// How often each phase is open now.
    open: [u32; Phase::COUNT],
    spent: [Duration; Phase::COUNT],
    /// The time until here is in `spent`.
    counted_until: Instant,
}

impl PhaseTimes {
    /// The server has already checked the login of a call that reaches its first phase. That is a part of its admission.
    pub(super) fn since(arrival: Instant) -> Self {
        let counted_until = Instant::now();
        let mut spent = [Duration::ZERO; Phase::COUNT];
        spent[Phase::Admission as usize] = counted_until - arrival;
        Self {
            open: [0; Phase::COUNT],
            spent,
            counted_until,
        }
    }

    pub(super) fn begin(&mut self, phase: Phase) {
        self.count_until_now();
        self.open[phase as usize] += 1;
    }

    pub(super) fn end(&mut self, phase: Phase) {
        self.count_until_now();
        self.open[phase as usize] -= 1;
    }

    pub(super) fn count_until_now(&mut self) {
        let now = Instant::now();
        if let Some(current) = self.open.iter().rposition(|open| *open > 0) {
            self.spent[current] += now - self.counted_until;
        }
        self.counted_until = now;
    }

    pub(super) fn spent(&self, phase: Phase) -> Duration {
        self.spent[phase as usize]
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_instant_counts_for_one_phase() {
        let wait = |ms| advance(Duration::from_millis(ms));
        let arrival = Instant::now();
        wait(1).await;
        let mut times = PhaseTimes::since(arrival);
        times.begin(Phase::Handler);
        wait(2).await;
        times.begin(Phase::Commit);
        times.begin(Phase::Commit);
        wait(4).await;
        times.end(Phase::Commit);
        wait(8).await;
        times.end(Phase::Commit);
        wait(16).await;
        // The call is cancelled in this phase.
        times.begin(Phase::Queue);
        wait(32).await;
        times.count_until_now();
        let phases = [
            Phase::Admission,
            Phase::Handler,
            Phase::Commit,
            Phase::Queue,
            Phase::Closure,
        ];
        assert_eq!(
            phases.map(|phase| times.spent(phase).as_millis()),
            [1, 18, 12, 32, 0]
        );
    }
}
