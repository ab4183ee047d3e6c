//! Finds workers for unassigned work items, in queue order.
//!
//! An item that cannot be placed does not block those behind it, and is tried again when the state changes.

use std::collections::BTreeSet;

use quorate_coordinator::{CollectionId, WorkKind};

use crate::context::Context;
use crate::state::PlannerState;

pub(crate) fn place(context: &mut Context<'_>, state: &mut PlannerState, kind: WorkKind) {
    let image = context.image;
    let mut last = state.placement_cursors.remove(&kind);
    let mut unplaceable: BTreeSet<(CollectionId, u64)> = BTreeSet::new();
    for (examined, item) in image.unassigned_work_after(kind, last).enumerate() {
        if !context.has_capacity() {
            return;
        }
        if examined >= context.limits.scanned || context.is_split_limit_reached() {
            state.placement_cursors.extend(last.map(|last| (kind, last)));
            context.more = true; // Requests another run, which continues at the cursor.
            return;
        }
        last = Some(item);
        // An item that has failed backs off until `free_at`.
        if item.free_at > context.now {
            context.wake_at(item.free_at);
            continue;
        }
        let (collection, replica, _) = item.work.parts();
        let is_per_replica = matches!(kind, WorkKind::QueryChannel | WorkKind::QuerySegment);
        if is_per_replica && unplaceable.contains(&(collection, replica)) {
            continue;
        }
        let Some(work_state) = image.work_state(item.work) else {
            continue;
        };
        match context.choose(item.work, work_state.failures) {
            Some(to) => {
                context.assign(item.work, None, to, work_state.weight);
                if !context.placed.contains(&kind) {
                    context.placed.push(kind);
                }
            }
            None if is_per_replica => {
                unplaceable.insert((collection, replica));
            }
            // No worker can accept this item, so no worker can accept other items of its kind.
            None => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_coordinator::{QueryCommand, TransferNode, Work, WorkCommand, WorkReport, WorkStatus};
    use quorate_machine::Command;
    use quorate_types::LogTime;

    use super::*;
    use crate::fixture::World;

    #[test]
    fn channels_are_spread_by_capacity() {
        let small: &[(&str, u64)] = &[("memory_mb", 1_000)];
        let large: &[(&str, u64)] = &[("memory_mb", 3_000)];
        // Columns: the case, workers, collections, shards of each, and expected channels per worker.
        let cases: &[(&str, &[(&str, &[(&str, u64)])], u32, u32, &str)] = &[
            ("no workers", &[], 2, 2, ""),
            ("workers of another kind do not count", &[("q1", &[])], 2, 2, ""),
            ("one worker gets all channels", &[("d1", &[])], 2, 2, "d1:4"),
            (
                "two equal workers",
                &[("d1", &[]), ("d2", &[])],
                3,
                2,
                "d1:3 d2:3",
            ),
            (
                "the larger worker gets more",
                &[("d1", small), ("d2", large)],
                8,
                1,
                "d1:2 d2:6",
            ),
            (
                "spreading the channels of one collection comes first",
                &[("d1", small), ("d2", large)],
                4,
                2,
                "d1:4 d2:4",
            ),
        ];
        for (name, workers, collections, shards, want) in cases {
            let mut world = World::new();
            workers.iter().for_each(|(name, size)| world.join(name, "", size));
            for collection in 0..*collections {
                world.create(&format!("c{collection}"), *shards);
            }
            world.run();
            assert_eq!(
                world.assignments_per_worker(WorkKind::DataChannel),
                *want,
                "{name}"
            );
            assert_eq!(world.run(), 0, "{name}: one run places everything");
        }
    }

    #[test]
    fn a_waiting_assignment_is_placed_when_a_worker_joins() {
        let mut world = World::new();
        world.create("a", 3);
        assert_eq!(world.run(), 0);
        world.join("d1", "", &[]);
        assert_eq!(world.run(), 3);
    }

    #[test]
    fn a_limit_on_moves_spreads_placement_over_several_plans() {
        let mut world = World::new();
        (world.limits.moves, world.limits.moves_per_command) = (3, 2);
        world.join("d1", "", &[]);
        for collection in 0..5 {
            world.create(&format!("c{collection}"), 2);
        }
        let moves: Vec<_> = (0..5).map(|_| world.run()).collect();
        assert_eq!(moves, [3, 3, 3, 1, 0]);
    }

    #[test]
    fn a_failed_assignment_waits_and_then_goes_to_another_worker() {
        let mut world = World::new();
        world.join("d1", "", &[]);
        world.join("d2", "", &[]);
        let collection = world.create("a", 1);
        let work = Work::DataChannel { collection, shard: 0 };
        assert_eq!(world.run(), 1);
        let first = world.holder(work).expect("the channel is placed").to_owned();
        let worker = world
            .image()
            .worker(world.ids[&first])
            .expect("the worker exists");
        let session = worker.session.expect("the session is live");
        let epoch = world.image().session(session).expect("the session is live").epoch;
        let status = WorkStatus::Failed { why: "full".into() };
        let reports = vec![WorkReport { work, status }];
        world.apply(&Command::from(WorkCommand::Report {
            session,
            epoch,
            reports,
        }));
        let plan = crate::plan(&world.image(), world.now(), &mut world.state, &world.limits);
        assert_eq!((plan.moves, plan.due), (0, Some(LogTime(world.now_ms + 250))));
        world.now_ms += 250;
        assert_eq!(world.run(), 1);
        assert_ne!(world.holder(work).expect("the channel is placed"), first);
    }
    #[test]
    fn replicas_do_not_share_workers() {
        // Columns: the case, workers with zones, replica count, and each worker's replica (a or b).
        let cases: &[(&str, &[(&str, &str)], u32, &str)] = &[
            ("no workers", &[], 2, ""),
            ("the second replica has no worker", &[("q1", "")], 2, "q1:a"),
            (
                "one worker per replica",
                &[("q1", ""), ("q2", "")],
                2,
                "q1:a q2:b",
            ),
            (
                "one zone per replica",
                &[("q1", "x"), ("q2", "x"), ("q3", "y"), ("q4", "y")],
                2,
                "q1:a q2:a q3:b q4:b",
            ),
        ];
        for (name, workers, replicas, want) in cases {
            let mut world = World::new();
            workers
                .iter()
                .for_each(|(name, zone)| world.join(name, zone, &[]));
            // With an even collection id, ties go to the first replica.
            let mut collection = world.create("a", 2);
            while !collection.0.is_multiple_of(2) {
                world.apply(&Command::from(quorate_coordinator::AllocId { count: 1 }));
                collection = world.create(&format!("a{collection}"), 2);
            }
            let created = world
                .image()
                .describe_collection_by_id(collection)
                .expect("the collection exists");
            world.load(&created.name, *replicas, &[]);
            world.run_until_idle();
            assert_eq!(world.node_replicas(collection), *want, "{name}");
        }
    }

    #[test]
    fn a_replica_is_served_only_by_workers_in_its_resource_group() {
        let mut world = World::new();
        world.join("q1", "", &[]);
        world.join("q2", "", &[]);
        let name = "west".to_owned();
        world.apply(&Command::from(QueryCommand::CreateResourceGroup { name }));
        let collection = world.create("a", 2);
        world.load("a", 1, &["west"]);
        world.run_until_idle();
        assert_eq!(world.node_replicas(collection), "", "no worker is in the group");
        let transfer = |node: &str, group: &str| {
            let (node, resource_group) = (node.to_owned(), group.to_owned());
            Command::from(QueryCommand::TransferNode(TransferNode { node, resource_group }))
        };
        world.apply(&transfer("q2", "west"));
        world.run_until_idle();
        assert_eq!(world.node_replicas(collection), "q2:a");
        world.apply(&transfer("q1", "west"));
        world.apply(&transfer("q2", ""));
        world.now_ms += 1_000;
        world.run_until_idle();
        assert_eq!(
            world.node_replicas(collection),
            "q1:a",
            "the replica moves to the group's new worker"
        );
    }
}
