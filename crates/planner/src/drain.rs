//! Moves assignments off draining workers.
//!
//! A worker keeps serving an assignment until the next worker takes over. Index tasks are not moved: a
//! draining worker finishes those it has and gets no new ones.

use quorate_coordinator::{Assignment, WorkKind};

use crate::context::Context;
use crate::state::{InFlightMove, PlannerState};

/// The most assignments of one worker that a run examines.
const SCAN_MAX: usize = 1_024;

pub(crate) fn drain(context: &mut Context<'_>, state: &mut PlannerState) {
    let image = context.image;
    for index in 0..context.pool.live.len() {
        let worker = &context.pool.live[index];
        if !worker.draining {
            continue;
        }
        let (worker, mut unplaceable) = (worker.id, None);
        let movable = WorkKind::ALL.iter().filter(|kind| **kind != WorkKind::IndexTask);
        let assignments = movable.flat_map(|kind| image.assignments_of_kind(worker, *kind, None));
        for assignment in assignments.take(SCAN_MAX) {
            // If no worker accepts one assignment of a kind, collection and replica, skip the others.
            let (collection, replica, _) = assignment.work.parts();
            let group = (assignment.work.kind(), collection, replica);
            if unplaceable == Some(group) {
                continue;
            }
            match move_away(context, state, index, &assignment) {
                MoveOutcome::Handled => {}
                MoveOutcome::NoWorker => unplaceable = Some(group),
                MoveOutcome::LimitReached => return,
            }
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MoveOutcome {
    /// A move of the assignment was started or is already in flight, or the assignment must not be moved.
    Handled,
    NoWorker,
    /// The limit on moves in flight, or on moves in this plan, is reached.
    LimitReached,
}

/// Finds another worker for an assignment of the worker with index `from`.
pub(crate) fn move_away(
    context: &mut Context<'_>,
    state: &mut PlannerState,
    from: usize,
    assignment: &Assignment,
) -> MoveOutcome {
    let work = assignment.work;
    if assignment.release || state.is_moving_or_cooling_down(work) {
        return MoveOutcome::Handled;
    }
    if state.active_moves.len() >= context.limits.moves_in_flight || !context.can_add_move() {
        return MoveOutcome::LimitReached;
    }
    let worker = context.pool.live[from].id;
    let Some(work_state) = context.image.work_state(work) else {
        return MoveOutcome::Handled;
    };
    if work_state.is_moving() || work_state.holder != Some(worker) {
        // An earlier leader started this move, or the assignment is moving to this worker.
        if let (Some(from), Some(to)) = (work_state.holder, work_state.next) {
            let weight = work_state.weight;
            state.active_moves.insert(work, InFlightMove { from, to, weight });
        }
        return MoveOutcome::Handled;
    }
    match context.choose_worker(work, work_state.failures) {
        Some(to) if to != from => {
            context.start_move(state, work, worker, to, work_state.weight);
            MoveOutcome::Handled
        }
        _ => MoveOutcome::NoWorker,
    }
}

#[cfg(test)]
mod tests {
    use crate::fixture::TestCluster;

    use super::*;

    #[test]
    fn a_draining_worker_loses_all_assignments_that_others_can_take() {
        // Columns: the case, all workers, the draining ones, and the expected channels per worker.
        let cases: &[(&str, &[&str], &[&str], &str)] = &[
            (
                "one of three workers drains",
                &["d1", "d2", "d3"],
                &["d1"],
                "d2:6 d3:6",
            ),
            (
                "two of three workers drain",
                &["d1", "d2", "d3"],
                &["d1", "d2"],
                "d3:12",
            ),
            ("no other worker", &["d1"], &["d1"], "d1:12"),
        ];
        for (name, workers, drained, want) in cases {
            let mut cluster = TestCluster::new();
            workers.iter().for_each(|name| cluster.add_worker(name, "", &[]));
            for collection in 0..12 {
                cluster.create_collection(&format!("c{collection}"), 1);
            }
            cluster.run_until_idle();
            drained.iter().for_each(|name| cluster.drain(name));
            cluster.run_until_idle();
            let counts = cluster.assignments_per_worker(WorkKind::DataChannel);
            assert_eq!(counts, *want, "{name}");
        }
    }

    #[test]
    fn moves_in_flight_are_limited() {
        let mut cluster = TestCluster::new();
        cluster.limits.moves_in_flight = 5;
        cluster.add_worker("d1", "", &[]);
        for collection in 0..12 {
            cluster.create_collection(&format!("c{collection}"), 1);
        }
        cluster.run_until_idle();
        cluster.add_worker("d2", "", &[]);
        cluster.drain("d1");
        let mut moves = Vec::new();
        for _ in 0..3 {
            moves.push(cluster.plan_once());
            assert_eq!(cluster.plan_once(), 0, "the moves are still in flight");
            cluster.confirm_assignments();
        }
        assert_eq!(moves, [5, 5, 2]);
        // A new leader has no record of the moves, but does not repeat them.
        cluster.state = PlannerState::default();
        assert_eq!(cluster.plan_once(), 0);
    }
}
