//! The planner decides which worker gets which work item (a channel, segment or index task), and says why.
//!
//! [`plan`] is a pure function of the replicated state, a time and a [`PlannerState`]. It only returns
//! commands. Each move names the worker that had the assignment when the planner ran, so the state machine
//! rejects a move that is out of date. A new leader starts with an empty [`PlannerState`] and reaches the
//! same placement. When workers are scarce, assignments are placed by priority, and then by how long they
//! have waited.
//!
//! A run reads every worker, the unassigned work items (up to the [`Limits`]) and its own moves in flight. It
//! never scans all assignments; it reads the items of a pool with copies a batch at a time.
//!
//! The caller decides when to plan. The planner enforces no memory limit: a worker that is full rejects
//! the assignment, and the next worker is tried.
//!
//! The rules run in this order: `maintenance`, `verdicts`, `placement`, `hangs`, `drain`, `updates`, `misplaced`,
//! `trial`, `queues`, `balance`, `standbys`. They share a `context`, and pick workers through `selection` and
//! `admission`. After crashes, `containment` and `apart` pick them.

mod admission;
mod apart;
mod backoff;
mod balance;
mod containment;
mod context;
mod deadline;
mod drain;
mod explain;
#[cfg(test)]
mod fixture;
mod hangs;
mod hash;
#[cfg(test)]
mod histories;
mod limits;
mod maintenance;
mod misplaced;
mod moves;
mod placement;
mod probes;
mod profile;
mod progress;
mod queues;
mod replica_split;
#[cfg(test)]
mod segments_tests;
mod selection;
mod standbys;
mod state;
mod takeover;
mod trial;
mod updates;
mod verdicts;
mod workers;

use quorate_coordinator::{CoordinatorCommand, CoordinatorState, LeaseId, WorkCommand, WorkKind};
use quorate_types::LogTime;

use context::Context;

pub use explain::{AssignmentState, Explanation, explain, explain_rejected_move};
pub use limits::Limits;
pub use state::PlannerState;

/// The result of one planner run.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    /// The commands to propose. None depends on the result of another.
    pub commands: Vec<CoordinatorCommand>,
    /// The number of moves in the commands.
    pub moves: usize,
    /// The sessions to probe. Pass each response to [`PlannerState::record_response`], and plan again.
    pub probes: Vec<LeaseId>,
    /// A limit was reached, so plan again once the commands are applied.
    pub must_run_again: bool,
    /// When to plan again even if the state does not change; `None` to wait for a change.
    pub next_run_at: Option<LogTime>,
}

/// Plans the next commands. `now` is the proposing leader's clock, as log time.
#[must_use]
pub fn plan(image: &CoordinatorState, now: LogTime, state: &mut PlannerState, limits: &Limits) -> Plan {
    let mut context = Context::new(image, now, state, limits);
    let mut commands = maintenance::reclaim_from_lost_workers(&mut context);
    commands.extend(maintenance::advance_jobs(&mut context));
    commands.extend(maintenance::seal_and_purge(&mut context, state));
    commands.extend(maintenance::review(&mut context));
    context.commands.extend(verdicts::for_highest_count(&context));
    verdicts::forget_old_copy_crashes(&mut context);
    for kind in WorkKind::ALL {
        placement::place(&mut context, state, *kind);
    }
    standbys::note_progress(&context, state);
    commands.extend(hangs::time_out(&mut context, state));
    drain::drain(&mut context, state);
    updates::update(&mut context, state);
    misplaced::relocate(&mut context, state);
    trial::start_trials(&mut context, state);
    queues::share(&mut context, state);
    balance::balance(&mut context, state);
    commands.extend(standbys::maintain(&mut context, state));
    commands.extend(context.commands.drain(..).map(CoordinatorCommand::Work));
    let moves = context.moves.len();
    let assign = |moves: &[_]| {
        CoordinatorCommand::Work(WorkCommand::Assign {
            moves: moves.to_vec(),
        })
    };
    commands.extend(context.moves.chunks(limits.moves_per_command).map(assign));
    let cancel = |moves: &[_]| {
        CoordinatorCommand::Work(WorkCommand::CancelMoves {
            moves: moves.to_vec(),
        })
    };
    commands.extend(
        context
            .cancelled_moves
            .chunks(limits.moves_per_command)
            .map(cancel),
    );
    Plan {
        commands,
        moves,
        probes: state.probes.take_unsent(),
        must_run_again: context.must_run_again,
        next_run_at: context.next_run_at.into_iter().chain(state.backoff.ends_at).min(),
    }
}
