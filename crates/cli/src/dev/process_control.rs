//! Applies the user's actions to the replicas' processes.
//!
//! An action is timestamped before it is applied. A start right after a kill or a stop is deferred until the
//! old process has exited.

use std::collections::BTreeSet;

use quorate_local::{Cluster, LocalError, Process, ProcessState};
use quorate_types::format_error_chain;

use super::event::{Action, Event, RunState, Style};
use super::monotonic_time::MonotonicTime;
use super::state::State;

#[derive(Debug, Default)]
pub(super) struct ProcessControl {
    /// Replicas that were killed or stopped, and have not exited yet.
    exiting: BTreeSet<usize>,
    /// The replicas in `exiting` that must be started once they have exited.
    deferred_starts: BTreeSet<usize>,
}

impl ProcessControl {
    pub(super) fn act(&mut self, cluster: &Cluster, state: &mut State, action: Action, index: usize) {
        let Some(process) = cluster.processes().get(index) else {
            return;
        };
        let at = MonotonicTime::now();
        let result = match action {
            Action::Kill => process.kill(),
            Action::Pause => process.pause(),
            Action::Resume => process.resume(),
            Action::Terminate => process.terminate(),
            Action::Start => process.start(),
            Action::Transfer => Ok(()),
        };
        match result {
            Ok(()) => {
                if matches!(action, Action::Kill | Action::Terminate) {
                    self.exiting.insert(index);
                }
                state.apply(
                    at,
                    Event::Action {
                        replica: index,
                        action,
                    },
                );
                if action == Action::Terminate && process.state() == ProcessState::Paused {
                    let text = format!(
                        "replica {} is paused; it will exit when it is resumed",
                        process.name()
                    );
                    state.apply(at, Event::Message(Style::Warn, text));
                }
            }
            Err(LocalError::Running(_)) if action == Action::Start && self.exiting.contains(&index) => {
                self.deferred_starts.insert(index);
                let text = format!("replica {} will be started after it has exited", process.name());
                state.apply(at, Event::Message(Style::Dim, text));
            }
            Err(error) => state.apply(at, Event::Message(Style::Bad, format_error_chain(&error))),
        }
        self.poll(cluster, state);
    }

    /// Records the state of every process, and runs the deferred starts.
    pub(super) fn poll(&mut self, cluster: &Cluster, state: &mut State) {
        for (index, process) in cluster.processes().iter().enumerate() {
            let run_state = record_run_state(index, process, state);
            if matches!(run_state, RunState::Exited(_)) {
                self.exiting.remove(&index);
                if self.deferred_starts.remove(&index) {
                    self.act(cluster, state, Action::Start, index);
                }
            }
        }
    }
}

fn record_run_state(replica: usize, process: &Process, state: &mut State) -> RunState {
    let run_state = match process.state() {
        ProcessState::Running => RunState::Running,
        ProcessState::Paused => RunState::Paused,
        ProcessState::Exited(status) => RunState::Exited(status),
    };
    let pid = process.pid();
    state.apply(
        MonotonicTime::now(),
        Event::Process {
            replica,
            pid,
            run_state: run_state.clone(),
        },
    );
    run_state
}
