//! The entries of leader tasks in the health. Each ends when it is dropped.

use quorate_types::Term;

use super::problem::{Kind, Problem};
use super::state::{Health, TaskHealth};

const FAILURES_BEFORE_TRANSFER: u32 = 5;

pub(crate) struct TaskRecord<'a> {
    health: &'a Health,
    id: u64,
    pub(crate) name: &'static str,
    /// Failures in a row, counted across terms.
    failures: u32,
}

impl<'a> TaskRecord<'a> {
    pub(crate) fn new(health: &'a Health, name: &'static str) -> Self {
        let mut id = 0;
        health.state.send_modify(|state| {
            id = state.tasks.last_key_value().map_or(0, |(last, _)| last + 1);
            state.tasks.insert(
                id,
                TaskHealth {
                    name,
                    ..TaskHealth::default()
                },
            );
            state.has_program = true;
        });
        Self {
            health,
            id,
            name,
            failures: 0,
        }
    }

    fn update(&self, change: impl FnOnce(&mut TaskHealth)) {
        self.health
            .update_quietly(|state| change(state.tasks.entry(self.id).or_default()));
    }

    pub(crate) fn set_running(&self, is_running: bool) {
        self.update(|task| task.is_running = is_running);
    }

    pub(crate) fn end_term(&self) {
        self.update(|task| (task.is_running, task.failure) = (false, None));
    }

    pub(crate) fn worked(&mut self, term: Term) {
        self.failures = 0;
        self.update(|task| (task.worked_term, task.failure) = (term.0, None));
    }

    /// Returns the number of failures in a row.
    pub(crate) fn failed(&mut self, term: Term, why: &str) -> u32 {
        self.failures += 1;
        tracing::warn!(
            task = self.name,
            why,
            failures = self.failures,
            "a leader task failed; it starts again after a pause"
        );
        let problem = Problem::new(Kind::TaskFailure, self.name, "", why);
        self.health.state.send_modify(|state| {
            let failures = state.count(&problem);
            if self.failures >= FAILURES_BEFORE_TRANSFER {
                failures.show(problem.clone());
                state.failed_term = term.0;
                state.tasks.entry(self.id).or_default().failure = Some(problem);
            }
        });
        self.failures
    }
}

impl Drop for TaskRecord<'_> {
    fn drop(&mut self) {
        self.health
            .update_quietly(|state| drop(state.tasks.remove(&self.id)));
    }
}

/// Marks one of the program's runtimes as stalled.
pub(crate) struct Stall<'a>(&'a Health);

impl<'a> Stall<'a> {
    pub(crate) fn new(health: &'a Health) -> Self {
        health.state.send_modify(|state| state.stalled_runtimes += 1);
        Self(health)
    }
}

impl Drop for Stall<'_> {
    fn drop(&mut self) {
        self.0.update_quietly(|state| state.stalled_runtimes -= 1);
    }
}
