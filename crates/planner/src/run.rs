//! One run of the planner: the order of its rules, and its result.

use quorate_coordinator::{CoordinatorCommand, CoordinatorState, LeaseId, WorkCommand, WorkKind};
use quorate_types::LogTime;

use crate::context::Context;
use crate::limits::Limits;
use crate::state::PlannerState;
use crate::{
    balance, drain, hangs, idle, maintenance, misplaced, placement, queues, standbys, targets, trial,
    updates, verdicts,
};

/// The result of one planner run.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    /// The commands to propose. None depends on the result of another.
    pub commands: Vec<CoordinatorCommand>,
    /// The number of moves in the commands.
    pub moves: usize,
    /// How many of those moves give an item without an owner to a worker.
    pub placed: usize,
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
    state.pauses.record_run(now, limits.run_gap_max_ms);
    let mut context = Context::new(image, now, state, limits);
    let mut commands = maintenance::reclaim_from_lost_workers(&mut context);
    commands.extend(maintenance::advance_jobs(&mut context));
    commands.extend(maintenance::seal_and_purge(&mut context, state));
    commands.extend(maintenance::review(&mut context));
    context.commands.extend(verdicts::for_highest_count(&context));
    verdicts::forget_old_copy_crashes(&mut context);
    targets::follow(&mut context, state);
    for kind in WorkKind::ALL {
        placement::place(&mut context, state, *kind);
    }
    let placed = context.moves.len();
    standbys::note_progress(&context, state);
    commands.extend(hangs::time_out(&mut context, state));
    // These rules would read many items, and find none that they may move.
    if !state.has_only_targets {
        drain::drain(&mut context, state);
    }
    updates::update(&mut context, state);
    if !state.has_only_targets {
        misplaced::relocate(&mut context, state);
        trial::start_trials(&mut context, state);
        queues::share(&mut context, state);
        balance::balance(&mut context, state);
    }
    commands.extend(standbys::maintain(&mut context, state));
    if idle::is_idle(&context, state) {
        state.pauses.clear();
    } else {
        // What has kept a search from a move may end without a change of the state.
        state.search.valid_at = None;
        context.poll();
    }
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
        placed,
        probes: state.probes.take_unsent(),
        must_run_again: context.must_run_again,
        next_run_at: context.next_run_at,
    }
}
