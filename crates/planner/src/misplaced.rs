//! Moves assignments off query nodes that serve one replica but now belong to another replica or group.

use quorate_coordinator::WorkKind;

use crate::context::Context;
use crate::drain::{MoveOutcome, move_away};
use crate::state::PlannerState;

/// Plans moves off the workers in [`Context::misplaced`], to other workers of the same replica.
pub(crate) fn relocate(context: &mut Context<'_>, state: &mut PlannerState) {
    let image = context.image;
    // Iterate by index, because planning a move can find more misplaced workers and append them to the list.
    let mut next = 0;
    while let Some(&(index, collection)) = context.misplaced.get(next) {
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
    use crate::fixture::World;

    #[test]
    fn a_replica_added_later_gets_a_worker() {
        let mut world = World::new();
        world.join("q1", "", &[]);
        world.join("q2", "", &[]);
        let collection = world.create("a", 4);
        world.load("a", 1, &[]);
        world.run_until_idle();
        assert_eq!(world.node_replicas(collection), "q1:a q2:a");
        world.load("a", 2, &[]);
        world.run_until_idle();
        assert_eq!(
            world.node_replicas(collection),
            "q1:a q2:b",
            "q2 serves the second replica, b"
        );
    }
}
