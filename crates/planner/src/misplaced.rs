//! Moves assignments off query nodes that serve one replica but now belong to another replica or group.
//!
//! A scan cycles through the loaded collections, a few at a time, so it needs no record of changes and survives a
//! leader change.

use quorate_coordinator::{Assignment, CollectionId, QueryReplicaId, WorkKind};
use quorate_types::LogTime;

use crate::context::{Context, ReplicaSplit};
use crate::limits::{RESCAN_MS, SAMPLE_MAX, SCAN_PAUSE_MS};
use crate::moves::move_away;
use crate::state::PlannerState;

/// Why a worker should stop serving a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Misplacement {
    InOtherGroup,
    /// Another replica has no other node.
    Needed,
    /// The replicas would be better spread. This is balancing, so a pause or a manual move prevents it.
    Uneven,
}

pub(crate) fn misplacement(
    context: &mut Context<'_>,
    index: usize,
    collection: CollectionId,
    serves: QueryReplicaId,
) -> Option<Misplacement> {
    match &*context.replica_split(collection) {
        _ if context.workers.live[index].draining => None,
        ReplicaSplit::Single(Some(group)) if !context.is_in_group(index, group) => {
            Some(Misplacement::InOtherGroup)
        }
        ReplicaSplit::Multiple(members) if members[index].replica != Some(serves) => {
            let load = context.image.load(collection)?;
            let replica = load.replicas.iter().find(|replica| replica.id == serves)?;
            if !context.is_in_group(index, &replica.resource_group) {
                return Some(Misplacement::InOtherGroup);
            }
            let wanted = members[index].replica;
            let has_node = members.iter().zip(&context.workers.live).any(|(member, worker)| {
                member.replica == wanted && member.serves.or(wanted) == wanted && !worker.keeps_failing()
            });
            Some(if has_node {
                Misplacement::Uneven
            } else {
                Misplacement::Needed
            })
        }
        _ => None,
    }
}

pub(crate) fn relocate(context: &mut Context<'_>, state: &mut PlannerState) {
    let mut collections = std::mem::take(&mut state.unsettled);
    collections.append(&mut context.unsettled);
    collections.extend(scan(context, state));
    for collection in collections {
        if relocate_in(context, state, collection) && state.unsettled.len() < SAMPLE_MAX {
            state.unsettled.insert(collection);
        }
    }
}

/// The next few collections that can have misplaced workers, if the scan is due.
fn scan(context: &mut Context<'_>, state: &mut PlannerState) -> Vec<CollectionId> {
    let mut loads = Vec::new();
    if context.now >= state.replica_scan_at {
        loads.extend(
            context
                .image
                .loads_after(state.replica_scan_cursor)
                .take(SAMPLE_MAX),
        );
        let (cursor, pause_ms) = match loads.get(SAMPLE_MAX - 1) {
            Some(last) => (last.collection, SCAN_PAUSE_MS),
            None => (CollectionId(0), RESCAN_MS),
        };
        state.replica_scan_cursor = cursor;
        state.replica_scan_at = LogTime(context.now.0.saturating_add(pause_ms));
    }
    if context.image.loads_after(CollectionId(0)).next().is_some() {
        context.run_again_at(state.replica_scan_at);
    }
    loads.retain(|load| load.replicas.len() > 1 || context.has_several_groups());
    loads.iter().map(|load| load.collection).collect()
}

/// Plans moves off a collection's misplaced workers. Returns whether it has any.
fn relocate_in(context: &mut Context<'_>, state: &mut PlannerState, collection: CollectionId) -> bool {
    let (image, now, mut found) = (context.image, context.now, false);
    for (worker, replica) in context.served_replicas(collection) {
        let Some(index) = context.workers.index_of(worker) else {
            continue;
        };
        let why = match misplacement(context, index, collection, replica) {
            Some(Misplacement::Uneven) if image.balance().paused => continue,
            Some(why) => why,
            None => continue,
        };
        found = true;
        let may_move = |assignment: &Assignment| {
            why != Misplacement::Uneven
                || image
                    .work_state(assignment.work)
                    .is_some_and(|state| state.stays_until <= now)
        };
        for kind in [WorkKind::QueryChannel, WorkKind::QuerySegment] {
            let assignments = image.assignments_of_kind(worker, kind, Some(collection));
            move_away(
                context,
                state,
                index,
                why == Misplacement::Needed,
                assignments.filter(may_move),
            );
        }
    }
    found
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
