//! Finds workers for unassigned work items, in queue order.
//!
//! An item that cannot be placed does not block those behind it, and is tried again when the state changes.

use std::collections::BTreeSet;

use quorate_coordinator::{CollectionId, Fault, UnassignedWork, WorkItemId, WorkKind, WorkState};

use crate::context::Context;
use crate::limits::SAMPLE_MAX;
use crate::selection::Choice;
use crate::state::PlannerState;
use crate::{apart, containment, verdicts};

/// So many throttled items in a row that find no worker show that the others would not either.
const REFUSED_MAX: u32 = 64;

pub(crate) fn place(context: &mut Context<'_>, state: &mut PlannerState, kind: WorkKind) {
    let (image, mut refused) = (context.image, 0);
    let mut last = state.placement_cursors.remove(&kind);
    let mut unplaceable: BTreeSet<(CollectionId, u64)> = BTreeSet::new();
    for (examined, item) in image.unassigned_work_after(kind, last).enumerate() {
        if !context.can_add_move() {
            return;
        }
        if examined >= context.limits.unassigned_scan_max || context.is_split_limit_reached() {
            state.placement_cursors.extend(last.map(|last| (kind, last)));
            context.must_run_again = true; // The next run continues at the cursor.
            return;
        }
        last = Some(item);
        // An item that has failed backs off.
        if item.free_at > context.now {
            context.run_again_at(item.free_at);
            continue;
        }
        // Only throttled items follow, and the workers have enough of them.
        if (item.priority, item.lane) == (0, 2) && refused >= REFUSED_MAX {
            return;
        }
        let (collection, replica, _) = item.work.parts();
        let is_per_replica = matches!(kind, WorkKind::QueryChannel | WorkKind::QuerySegment);
        if is_per_replica && unplaceable.contains(&(collection, replica)) {
            continue;
        }
        let Some(work_state) = image.work_state(item.work) else {
            continue;
        };

        if context.has_new_verdict(item.work) {
            continue;
        }
        if let Some(verdict) = verdicts::for_load_crashes(item.work, &work_state) {
            context.commands.push(verdict);
            continue;
        }

        match choose(context, state, item.work, &work_state) {
            Choice::WaitUntil(time) => context.run_again_at(time),
            Choice::Worker(to) if kind.is_task() && yields_slot(context, item, &work_state, to) => {}
            Choice::Worker(to) => {
                context.assign(item.work, None, to, work_state.weight);
                if item.lane == 0 && !context.placed_kinds.contains(&kind) {
                    context.placed_kinds.push(kind);
                }
            }
            // The item waits for a particular worker, because of its own failures.
            Choice::NoWorker
                if work_state.failures > 0
                    && context.choose_worker(item.work, &WorkState::default()).is_some() =>
            {
                refused += u32::from(item.lane == 2)
            }
            Choice::NoWorker if is_per_replica && can_any_worker_take(context, kind) => {
                unplaceable.insert((collection, replica));
            }
            // No worker can accept this item, so no worker can accept other items of its kind.
            Choice::NoWorker => return,
        }
    }
}

/// A build that has timed out on a node lets those go first that have only timed out elsewhere. They may be the
/// victims of a node that hangs, and another timeout would block the slot for many minutes.
fn yields_slot(context: &mut Context<'_>, build: UnassignedWork, state: &WorkState, to: usize) -> bool {
    let (image, now) = (context.image, context.now);
    if !context.workers.live[to].has_timed_out(state) {
        return false;
    }
    let later = image.unassigned_work_after(build.work.kind(), Some(build));
    let mut due = later.take(SAMPLE_MAX).filter(|other| other.free_at <= now);
    due.any(|other| {
        image.work_state(other.work).is_some_and(|state| {
            state.last_fault() == Some(Fault::Hung)
                && !state.is_throttled()
                && !context.workers.live[to].has_timed_out(&state)
                && context.choose_worker(other.work, &state) == Some(to)
        })
    })
}

/// Applies the rule that fits the item's last failure.
pub(crate) fn choose(
    context: &mut Context<'_>,
    state: &mut PlannerState,
    work: WorkItemId,
    item: &WorkState,
) -> Choice {
    let has_just_crashed = item.last_fault() == Some(Fault::Crashed);
    let Some(crashes) = item.crashes.as_ref().filter(|_| has_just_crashed) else {
        return context.choose_worker(work, item).into();
    };
    match &crashes.loads {
        Some(loads) if item.loads_apart() => apart::choose_worker(context, state, work, item, loads),
        _ => containment::choose_worker(context, work, item, crashes),
    }
}

fn can_any_worker_take(context: &Context<'_>, kind: WorkKind) -> bool {
    context.workers.by_load(kind).next().is_some()
}

#[cfg(test)]
mod tests {
    use quorate_coordinator::{QueryCommand, TransferNode, WorkCommand, WorkReport, WorkStatus};
    use quorate_machine::Command;
    use quorate_types::LogTime;

    use super::*;
    use crate::fixture::TestCluster;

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
            let mut cluster = TestCluster::new();
            workers
                .iter()
                .for_each(|(name, size)| cluster.add_worker(name, "", size));
            for collection in 0..*collections {
                cluster.create_collection(&format!("c{collection}"), *shards);
            }
            cluster.plan_once();
            let counts = cluster.assignments_per_worker(WorkKind::DataChannel);
            assert_eq!(counts, *want, "{name}");
            assert_eq!(cluster.plan_once(), 0, "{name}: one run places everything");
        }
    }

    #[test]
    fn a_waiting_assignment_is_placed_when_a_worker_joins() {
        let mut cluster = TestCluster::new();
        cluster.create_collection("a", 3);
        assert_eq!(cluster.plan_once(), 0);
        cluster.add_worker("d1", "", &[]);
        assert_eq!(cluster.plan_once(), 3);
    }

    #[test]
    fn a_limit_on_moves_spreads_placement_over_several_plans() {
        let mut cluster = TestCluster::new();
        (cluster.limits.moves_per_plan, cluster.limits.moves_per_command) = (3, 2);
        cluster.add_worker("d1", "", &[]);
        for collection in 0..5 {
            cluster.create_collection(&format!("c{collection}"), 2);
        }
        let moves: Vec<_> = (0..5).map(|_| cluster.plan_once()).collect();
        assert_eq!(moves, [3, 3, 3, 1, 0]);
    }

    #[test]
    fn a_failed_assignment_waits_and_then_goes_to_another_worker() {
        let mut cluster = TestCluster::new();
        cluster.add_worker("d1", "", &[]);
        cluster.add_worker("d2", "", &[]);
        let collection = cluster.create_collection("a", 1);
        let work = WorkItemId::DataChannel { collection, shard: 0 };
        assert_eq!(cluster.plan_once(), 1);
        let first = cluster.holder(work).expect("the channel is placed").to_owned();
        let session = cluster.session(cluster.worker_ids[&first]);
        let (session, epoch) = (session.id, session.epoch);
        let status = WorkStatus::Failed { why: "full".into() };
        let reports = vec![WorkReport { work, status }];
        cluster.apply(&Command::from(WorkCommand::Report {
            session,
            epoch,
            reports,
        }));
        let plan = cluster.dry_run();
        let retry_at = LogTime(cluster.now_ms + 250);
        assert_eq!((plan.moves, plan.next_run_at), (0, Some(retry_at)));
        cluster.now_ms += 250;
        assert_eq!(cluster.plan_once(), 1);
        assert_ne!(cluster.holder(work).expect("the channel is placed"), first);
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
            let mut cluster = TestCluster::new();
            workers
                .iter()
                .for_each(|(name, zone)| cluster.add_worker(name, zone, &[]));
            // With an even collection id, ties go to the first replica.
            let mut collection = cluster.create_collection("a", 2);
            while !collection.0.is_multiple_of(2) {
                cluster.apply(&Command::from(quorate_coordinator::AllocId { count: 1 }));
                collection = cluster.create_collection(&format!("a{collection}"), 2);
            }
            let created = cluster
                .image()
                .describe_collection_by_id(collection)
                .expect("the collection exists");
            cluster.load(&created.name, *replicas, &[]);
            cluster.run_until_idle();
            assert_eq!(cluster.node_replicas(collection), *want, "{name}");
        }
    }

    #[test]
    fn a_replica_is_served_only_by_workers_in_its_resource_group() {
        let mut cluster = TestCluster::new();
        cluster.add_worker("q1", "", &[]);
        cluster.add_worker("q2", "", &[]);
        let name = "west".to_owned();
        cluster.apply(&Command::from(QueryCommand::CreateResourceGroup { name }));
        let collection = cluster.create_collection("a", 2);
        cluster.load("a", 1, &["west"]);
        cluster.run_until_idle();
        assert_eq!(cluster.node_replicas(collection), "", "no worker is in the group");
        let transfer = |node: &str, group: &str| {
            let (node, resource_group) = (node.to_owned(), group.to_owned());
            Command::from(QueryCommand::TransferNode(TransferNode { node, resource_group }))
        };
        cluster.apply(&transfer("q2", "west"));
        cluster.run_until_idle();
        assert_eq!(cluster.node_replicas(collection), "q2:a");
        cluster.apply(&transfer("q1", "west"));
        cluster.apply(&transfer("q2", ""));
        cluster.now_ms += 1_000;
        cluster.run_until_idle();
        assert_eq!(
            cluster.node_replicas(collection),
            "q1:a",
            "the replica moves to the group's new worker"
        );
    }
}
