//! The workers' session states and assignment counts.

use crate::dev::event::{AssignmentCounts, SessionState};
use crate::dev::workload::workers::worker_name;

#[derive(Debug, Default)]
pub(in crate::dev) struct Workers {
    workers: Vec<(SessionState, AssignmentCounts)>,
    /// How many sessions the cluster has ended since the start.
    pub(in crate::dev) fenced_total: u64,
    /// Some worker was not ready after the last session change.
    any_unready: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::dev) struct SessionCounts {
    pub(in crate::dev) connecting: usize,
    pub(in crate::dev) ready: usize,
    /// Sessions that the cluster is not confirming at present, and that may expire.
    pub(in crate::dev) jeopardy: usize,
    pub(in crate::dev) fenced: usize,
}

impl Workers {
    pub(super) fn new(workers: usize) -> Self {
        Self {
            workers: vec![(SessionState::Connecting, AssignmentCounts::default()); workers],
            fenced_total: 0,
            any_unready: true,
        }
    }

    /// Records a session's state. Returns true if this makes all workers ready.
    pub(super) fn set_session(&mut self, number: usize, session: SessionState) -> bool {
        let Some((stored, _)) = self.workers.get_mut(number) else {
            return false;
        };
        *stored = session;
        if session == SessionState::Fenced {
            self.fenced_total += 1;
        }
        let all_ready = self.counts().ready == self.workers.len();
        let became_all_ready = all_ready && self.any_unready;
        self.any_unready = !all_ready;
        became_all_ready
    }

    pub(super) fn set_assignments(&mut self, number: usize, held: AssignmentCounts) {
        if let Some((_, stored)) = self.workers.get_mut(number) {
            *stored = held;
        }
    }

    pub(in crate::dev) fn counts(&self) -> SessionCounts {
        let mut counts = SessionCounts::default();
        for (session, _) in &self.workers {
            match session {
                SessionState::Connecting => counts.connecting += 1,
                SessionState::Ready { .. } => counts.ready += 1,
                SessionState::Jeopardy => counts.jeopardy += 1,
                SessionState::Fenced => counts.fenced += 1,
            }
        }
        counts
    }

    pub(in crate::dev) fn len(&self) -> usize {
        self.workers.len()
    }

    pub(in crate::dev) fn find_by_name(&self, text: &str) -> Option<usize> {
        (0..self.len()).find(|number| worker_name(*number).to_string() == text)
    }

    /// The worker with the most assignments, or `None` if no worker has any.
    pub(in crate::dev) fn busiest(&self) -> Option<usize> {
        let busy = self.workers.iter().enumerate();
        let busy = busy.filter(|(_, (_, held))| held.total() > 0);
        // Reversed, so that the first worker wins a tie.
        let busiest = busy.rev().max_by_key(|(_, (_, held))| held.total());
        busiest.map(|(number, _)| number)
    }

    /// The name and assignment counts of every worker except the proxies, sorted by kind and number.
    pub(in crate::dev) fn assignment_counts(&self) -> Vec<(String, AssignmentCounts)> {
        let mut names: Vec<_> = self
            .workers
            .iter()
            .enumerate()
            .map(|(number, (_, held))| (worker_name(number), *held))
            .filter(|(name, _)| name.prefix != "proxy")
            .collect();
        names.sort_by(|(a, _), (b, _)| (&a.prefix, a.number).cmp(&(&b.prefix, b.number)));
        names
            .into_iter()
            .map(|(name, held)| (name.to_string(), held))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_ready_is_reported_once_after_each_interruption() {
        let ready = SessionState::Ready { epoch: 1 };
        let mut workers = Workers::new(2);
        let steps = [
            (0, ready, false),
            (1, ready, true),
            (1, ready, false),
            (0, SessionState::Jeopardy, false),
            (0, ready, true),
            (0, SessionState::Fenced, false),
            (0, SessionState::Connecting, false),
            (0, ready, true),
            (7, ready, false),
        ];
        for (number, (worker, session, want)) in steps.into_iter().enumerate() {
            assert_eq!(workers.set_session(worker, session), want, "step {number}");
        }
        assert_eq!(workers.fenced_total, 1);
        assert_eq!(
            workers.counts(),
            SessionCounts {
                ready: 2,
                ..SessionCounts::default()
            }
        );
    }

    #[test]
    fn busiest_worker_is_found_and_workers_are_sorted_by_kind() {
        let mut workers = Workers::new(7);
        assert_eq!(workers.busiest(), None);
        let channels = |channels| AssignmentCounts {
            channels,
            ..AssignmentCounts::default()
        };
        workers.set_assignments(2, channels(3));
        workers.set_assignments(6, channels(3));
        workers.set_assignments(9, channels(9));
        assert_eq!(workers.busiest(), Some(2));
        assert_eq!(workers.find_by_name("data-2"), Some(6));
        let names: Vec<_> = workers
            .assignment_counts()
            .into_iter()
            .map(|(name, _)| name)
            .collect();
        assert_eq!(names, ["data-1", "data-2", "index-1", "query-1", "query-2"]);
    }
}
