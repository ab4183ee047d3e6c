//! Moves assignments off draining workers.
//!
//! A worker keeps serving an assignment until its successor has it. Index tasks are not moved: a draining
//! worker finishes those it has and gets no new ones.

use quorate_machine::{Assignment, WorkKind};

use crate::context::Context;
use crate::state::{InFlightMove, PlannerState};

/// Works of one worker that a run looks at.
const LOOKED_AT_MAX: usize = 1_024;

/// Plans moves off all draining workers.
pub(crate) fn drain(context: &mut Context<'_>, state: &mut PlannerState) {
    let image = context.image;
    for at in 0..context.pool.live.len() {
        let worker = &context.pool.live[at];
        if !worker.draining {
            continue;
        }
        let (worker, mut hopeless) = (worker.id, None);
        let lasting = WorkKind::ALL.iter().filter(|kind| **kind != WorkKind::IndexTask);
        let given = lasting.flat_map(|kind| image.assignments_of_kind(worker, *kind, None));
        for assignment in given.take(LOOKED_AT_MAX) {
            let (collection, scope, _) = assignment.work.parts();
            let group = (assignment.work.kind(), collection, scope);
            if hopeless == Some(group) {
                continue;
            }
            match move_away(context, state, at, &assignment) {
                MoveOutcome::Handled => {}
                MoveOutcome::NoWorker => hopeless = Some(group),
                MoveOutcome::LimitReached => return,
            }
        }
    }
}

/// The result of trying to move an assignment off its worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MoveOutcome {
    /// It leaves, now or already, or it is not to be moved.
    Handled,
    /// Nobody can take it.
    NoWorker,
    /// Too much is under way.
    LimitReached,
}

/// Finds another worker for what the one at `from` was given.
pub(crate) fn move_away(
    context: &mut Context<'_>,
    state: &mut PlannerState,
    from: usize,
    assignment: &Assignment,
) -> MoveOutcome {
    let work = assignment.work;
    if assignment.release || state.leaves(work) {
        return MoveOutcome::Handled;
    }
    if state.in_flight.len() >= context.limits.in_flight || !context.has_capacity() {
        return MoveOutcome::LimitReached;
    }
    let worker = context.pool.live[from].id;
    let Some(holding) = context.image.holding(work) else {
        return MoveOutcome::Handled;
    };
    if holding.is_moving() || holding.holder != Some(worker) {
        // Another leader's move, or on its way to here.
        if let (Some(from), Some(to)) = (holding.holder, holding.next) {
            let weight = holding.weight;
            state.in_flight.insert(work, InFlightMove { from, to, weight });
        }
        return MoveOutcome::Handled;
    }
    match context.choose(work, holding.failures) {
        Some(to) if to != from => {
            context.hand_over(state, work, worker, to, holding.weight);
            MoveOutcome::Handled
        }
        _ => MoveOutcome::NoWorker,
    }
}

#[cfg(test)]
mod tests {
    use crate::fixture::World;

    use super::*;

    #[test]
    fn a_worker_that_is_emptied_loses_all_if_somebody_can_take_it() {
        let cases: &[(&str, &[&str], &[&str], &str)] = &[
            ("to the others", &["d1", "d2", "d3"], &["d1"], "d2:6 d3:6"),
            ("two at once", &["d1", "d2", "d3"], &["d1", "d2"], "d3:12"),
            ("nobody else is there", &["d1"], &["d1"], "d1:12"),
        ];
        for (name, workers, drained, want) in cases {
            let mut world = World::new();
            workers.iter().for_each(|name| world.join(name, "", &[]));
            for collection in 0..12 {
                world.create(&format!("c{collection}"), 1);
            }
            world.settle();
            drained.iter().for_each(|name| world.drain(name));
            world.settle();
            assert_eq!(world.spread(WorkKind::DataChannel), *want, "{name}");
        }
    }

    #[test]
    fn only_so_many_are_under_way() {
        let mut world = World::new();
        world.limits.in_flight = 5;
        world.join("d1", "", &[]);
        for collection in 0..12 {
            world.create(&format!("c{collection}"), 1);
        }
        world.settle();
        world.join("d2", "", &[]);
        world.drain("d1");
        let mut moves = Vec::new();
        for _ in 0..3 {
            moves.push(world.run());
            assert_eq!(world.run(), 0, "they are not there yet");
            world.report();
        }
        assert_eq!(moves, [5, 5, 2]);
        // A new leader knows nothing of the moves, and makes them no second time.
        world.state = PlannerState::default();
        assert_eq!(world.run(), 0);
    }
}
