//! Moves assignments off draining workers.
//!
//! A worker keeps serving an assignment until the next worker takes over. Index tasks are not moved: a
//! draining worker finishes those it has and gets no new ones.

use quorate_coordinator::{WorkItemId, WorkKind, WorkMove};

use crate::context::Context;
use crate::moves::{SCAN_MAX, move_away};
use crate::state::{InFlightMove, PlannerState};

pub(crate) fn drain(context: &mut Context<'_>, state: &mut PlannerState) {
    let image = context.image;
    for index in 0..context.workers.live.len() {
        let worker = &context.workers.live[index];
        if !worker.draining {
            continue;
        }
        let worker = worker.id;
        for kind in WorkKind::ALL.iter().filter(|kind| !kind.is_task()) {
            let assignments = || image.assignments_of_kind(worker, *kind, None);
            for assignment in assignments().take(SCAN_MAX) {
                review_move(context, state, index, assignment.work);
            }
            move_away(context, state, index, false, assignments());
        }
    }
}

/// Cancels a move to the draining worker, or a move from it that waits for a doubtful worker without need.
fn review_move(
    context: &mut Context<'_>,
    state: &mut PlannerState,
    draining: usize,
    work: WorkItemId,
) -> Option<()> {
    let work_state = context
        .image
        .work_state(work)
        .filter(|item| item.target.is_none())?;
    let (from, to, weight) = (work_state.holder?, work_state.next?, work_state.weight);
    // An earlier leader may have started the move.
    state.active_moves.insert(work, InFlightMove { from, to, weight });
    let (kind, target) = (work.kind(), context.workers.index_of(to)?);
    if kind.is_exclusive() {
        return None;
    }
    let should_cancel = target == draining
        || (context.workers.live[target].is_last_resort(kind)
            && context
                .choose_target(work, &work_state, draining)
                .is_some_and(|other| context.workers.live[other].is_proven(kind)));
    if should_cancel {
        context.cancelled_moves.push(WorkMove {
            work,
            from: Some(from),
            to,
        });
    }
    Some(())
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
    fn a_new_worker_takes_a_drain_sooner_than_its_share_of_the_load() {
        let after_two_seconds = |drains: bool| {
            let mut cluster = TestCluster::new();
            cluster.add_worker("d1", "", &[]);
            for collection in 0..200 {
                cluster.create_collection(&format!("c{collection}"), 1);
            }
            cluster.run_until_idle();
            cluster.add_worker("d2", "", &[]);
            if drains {
                cluster.drain("d1");
            }
            for _ in 0..40 {
                cluster.plan_once();
                cluster.confirm_assignments();
                cluster.now_ms += 50;
            }
            cluster.assignments_per_worker(WorkKind::DataChannel)
        };
        assert_eq!(after_two_seconds(true), "d2:200");
        assert_eq!(after_two_seconds(false), "d1:192 d2:8");
    }

    #[test]
    fn moves_in_flight_are_limited() {
        let mut cluster = TestCluster::new();
        cluster.limits.moves_in_flight = 5;
        cluster.add_worker("d1", "", &[]);
        for collection in 0..60 {
            cluster.create_collection(&format!("c{collection}"), 1);
        }
        cluster.run_until_idle();
        cluster.add_worker("d2", "", &[]);
        cluster.drain("d1");
        let mut moves = Vec::new();
        for _ in 0..13 {
            moves.push(cluster.plan_once());
            assert_eq!(cluster.plan_once(), 0, "the moves are still in flight");
            cluster.confirm_assignments();
            cluster.now_ms += 1_000;
        }
        assert_eq!(
            moves,
            [&[1][..], &[5; 11], &[4]].concat(),
            "the first move is a trial"
        );
        // A new leader has no record of the moves, but does not repeat them.
        cluster.state = PlannerState::default();
        assert_eq!(cluster.plan_once(), 0);
    }
}
