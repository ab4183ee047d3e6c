//! Moves assignments off query nodes that serve one replica but now belong to another replica or group.

use quorate_coordinator::WorkKind;

use crate::context::Context;
use crate::drain::{MoveOutcome, move_away};
use crate::state::PlannerState;

/// Plans moves off the workers in [`Context::misplaced_workers`], to other workers of the same replica.
pub(crate) fn relocate(context: &mut Context<'_>, state: &mut PlannerState) {
    let image = context.image;
    // Iterate by index, because planning a move can find more misplaced workers and append them to the list.
    let mut next = 0;
    while let Some(&(index, collection)) = context.misplaced_workers.get(next) {
        next += 1;
        let worker = context.pool.live[index].id;
        for kind in [WorkKind::QueryChannel, WorkKind::QuerySegment] {
            for assignment in image.assignments_of_kind(worker, kind, Some(collection)) {
                match move_away(context, state, index, &assignment) {
                    MoveOutcome::Handled => {}
                    MoveOutcome::NoWorker => break,
                    MoveOutcome::LimitReached => return,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::fixture::TestCluster;

    #[test]
    fn a_replica_added_later_gets_a_worker() {
        let mut cluster = TestCluster::new();
        cluster.add_worker("q1", "", &[]);
        cluster.add_worker("q2", "", &[]);
        let collection = cluster.create_collection("a", 4);
        cluster.load("a", 1, &[]);
        cluster.run_until_idle();
        assert_eq!(cluster.node_replicas(collection), "q1:a q2:a");
        cluster.load("a", 2, &[]);
        cluster.run_until_idle();
        assert_eq!(
            cluster.node_replicas(collection),
            "q1:a q2:b",
            "q2 serves the second replica, b"
        );
    }
}
