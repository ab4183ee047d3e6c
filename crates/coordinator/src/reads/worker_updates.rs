//! Determines which workers must be notified of a change.
//!
//! Every change to what a worker should do produces an update for it, but its own confirmation of an
//! assignment does not. A current or upcoming shard leader gets an update for each segment whose
//! [`SegmentLocation`](crate::SegmentLocation) may have changed. So a leader that receives its shard's full
//! segment map once, and then these updates, knows the map at every revision.

use quorate_state::{Change, FixedKey, Row, Scope, TableTag};

use crate::object_id::{CollectionId, QueryReplicaId, SegmentId, WorkerId};
use crate::pool::owner;
use crate::state::CoordinatorState;
use crate::vector::query::{handoff, load};
use crate::work;
use crate::work::item::{WorkItemId, WorkKind};
use crate::work::row::{ASSIGNMENTS, Assignment, WORK_ITEMS};
use crate::work::state::WorkState;

/// An update that a worker must be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WorkerUpdate {
    /// The worker was added or removed, or started or stopped draining or being disconnected.
    WorkerState,
    /// The worker must prepare, load, reload or release this item, or no longer has it.
    Assignment(WorkItemId),
    /// In a shard that the worker leads, the location of this segment may have changed.
    SegmentLocation(WorkItemId, SegmentId),
    /// In a shard that the worker leads, a node that serves segments has restarted. Its address may be new.
    NodeRestarted(WorkItemId, WorkerId),
    /// A pool's item that the worker owns has a new value.
    Value(WorkItemId),
}

impl CoordinatorState {
    /// The workers that a change affects, each with its update. This state must include the change, and may
    /// include later changes, because a worker that became a shard leader since then gets the full segment
    /// map anyway.
    pub fn worker_updates(&self, change: &Change) -> Vec<(WorkerId, WorkerUpdate)> {
        let mut updates = Vec::new();
        self.collect_updates(change, &mut updates);
        updates
    }

    /// The return value only serves to exit early with `?`.
    fn collect_updates(&self, change: &Change, updates: &mut Vec<(WorkerId, WorkerUpdate)>) -> Option<()> {
        match TableTag::of(&change.key)? {
            // Worker ids are unique across pools, and the arms below read nothing else for a pool's rows.
            TableTag::Scoped => {
                let (scope, key) = Scope::split(&change.key)?;
                if key.first() == Some(&(TableTag::PoolItemValue as u8)) {
                    return self.notify_of_value(scope, WorkItemId::read(&key[1..])?.0, updates);
                }
                let mut unscoped = change.clone();
                unscoped.key = key.into();
                self.collect_updates(&unscoped, updates);
            }
            TableTag::Assignment => {
                let (old, new) = decode_both(change, |key, value| ASSIGNMENTS.decode(key, value));
                let desired = |assignment: &Assignment| (assignment.release, assignment.generation);
                let ((worker, work), _) = <(WorkerId, WorkItemId)>::read(&change.key[1..])?;
                if old.as_ref().map(desired) != new.as_ref().map(desired) {
                    updates.push((worker, WorkerUpdate::Assignment(work)));
                }
                // Only a worker's first confirmation changes a segment's location here. If the worker loses
                // the item, the `TableTag::Work` arm sees the holder change.
                if old.is_some_and(|old| !old.was_confirmed()) && new.is_some_and(|new| new.was_confirmed()) {
                    self.notify_shard_leaders(work, updates);
                }
            }
            TableTag::WorkCopy => {
                let ((worker, work), _) = <(WorkerId, WorkItemId)>::read(&change.key[1..])?;
                updates.push((worker, WorkerUpdate::Assignment(work)));
            }
            TableTag::Worker => {
                let (old, new) = decode_both(change, work::worker::decode_row);
                let (id, _) = WorkerId::read(&change.key[1..])?;
                let flags = |worker: &work::worker::WorkerState| (worker.draining, worker.disconnected);
                if old.as_ref().map(flags) != new.as_ref().map(flags) {
                    updates.push((id, WorkerUpdate::WorkerState));
                }
                let (old, new) = (old?.session?, new?.session?);
                if old != new {
                    self.notify_of_restart(id, updates);
                }
            }
            TableTag::Work => {
                let (work, _) = WorkItemId::read(&change.key[1..])?;
                if work.kind() == WorkKind::QuerySegment {
                    let (old, new) = decode_both(change, |key, value| WORK_ITEMS.decode(key, value));
                    let is_wanted = |work_state: &Option<WorkState>| {
                        work_state.as_ref().is_some_and(|state| !state.retired)
                    };
                    let holder =
                        |work_state: &Option<WorkState>| work_state.as_ref().and_then(|state| state.holder);
                    // A first assignment changes no location: the new holder has not loaded the item yet.
                    let has_left = holder(&old).is_some() && holder(&old) != holder(&new);
                    if has_left || is_wanted(&old) != is_wanted(&new) {
                        self.notify_shard_leaders(work, updates);
                    }
                }
            }
            // A handoff records where a new segment's rows are served until a node has loaded it.
            TableTag::Handoff => {
                let (old, new) = decode_both(change, handoff::decode_awaits_swap);
                if old != new {
                    let ((collection, (replica, segment)), _) =
                        <(CollectionId, (QueryReplicaId, SegmentId))>::read(&change.key[1..])?;
                    let work = WorkItemId::QuerySegment {
                        collection,
                        replica,
                        segment,
                    };
                    self.notify_shard_leaders(work, updates);
                }
            }
            TableTag::OpenSegment => {
                let ((collection, segment), _) = <(CollectionId, SegmentId)>::read(&change.key[1..])?;
                self.notify_in_all_replicas(collection, segment, updates);
            }
            // A segment map lists a segment even before its work item exists, so dropping the segment may
            // change only this row.
            TableTag::DroppedSegment if change.after.is_some() => {
                let ((_, (collection, segment)), _) =
                    <(u64, (CollectionId, SegmentId))>::read(&change.key[1..])?;
                self.notify_in_all_replicas(collection, segment, updates);
            }
            // Loading or releasing a partition affects all its segments, so resend the full segment maps.
            TableTag::Load => {
                let (old, new) = decode_both(change, load::decode_row);
                let (old, new) = (old?, new?);
                if old.partitions != new.partitions {
                    for replica in &new.replicas {
                        for (shard, _) in
                            self.work_items_of_scope(WorkKind::QueryChannel, new.collection, replica.id.0)
                        {
                            let leaders = self.leaders(shard).into_iter();
                            updates.extend(leaders.map(|leader| (leader, WorkerUpdate::Assignment(shard))));
                        }
                    }
                }
            }
            _ => {}
        }
        Some(())
    }

    fn notify_of_value(
        &self,
        pool: Scope,
        work: WorkItemId,
        updates: &mut Vec<(WorkerId, WorkerUpdate)>,
    ) -> Option<()> {
        let mut rows = self.metadata.rows.clone();
        rows.read_in(pool);
        let (owner, _) = owner::of(&rows, work)?;
        updates.push((owner, WorkerUpdate::Value(work)));
        Some(())
    }

    fn notify_in_all_replicas(
        &self,
        collection: CollectionId,
        segment: SegmentId,
        updates: &mut Vec<(WorkerId, WorkerUpdate)>,
    ) {
        for replica in self.load(collection).into_iter().flat_map(|load| load.replicas) {
            let work = WorkItemId::QuerySegment {
                collection,
                replica: replica.id,
                segment,
            };
            self.notify_shard_leaders(work, updates);
        }
    }

    /// Notifies the shard's leaders that a segment's location may have changed.
    fn notify_shard_leaders(&self, work: WorkItemId, updates: &mut Vec<(WorkerId, WorkerUpdate)>) {
        let (collection, replica, segment) = work.parts();
        // A shard is identified by its `QueryChannel` work item, whose scope is the query replica.
        let shards = match self.shard_of(work) {
            Some(shard) => vec![shard],
            // The segment is purged and its shard is unknown, so notify the leaders of all shards.
            None => {
                let all = self.work_items_of_scope(WorkKind::QueryChannel, collection, replica);
                all.map(|(shard, _)| shard).collect()
            }
        };
        for shard in shards {
            let leaders = self.leaders(shard).into_iter();
            updates.extend(
                leaders.map(|leader| (leader, WorkerUpdate::SegmentLocation(shard, SegmentId(segment)))),
            );
        }
    }

    /// Notifies the leaders of the replicas that a restarted node serves.
    fn notify_of_restart(&self, node: WorkerId, updates: &mut Vec<(WorkerId, WorkerUpdate)>) {
        // With these maximum ids, `after` sorts behind all segment assignments of its collection.
        let (replica, segment) = (QueryReplicaId(u64::MAX), SegmentId(u64::MAX));
        let mut after = WorkItemId::QuerySegment {
            collection: CollectionId(0),
            replica,
            segment,
        };
        let next = |after| Some(self.assignments_after(node, Some(after)).next()?.work);
        while let Some(WorkItemId::QuerySegment {
            collection,
            replica: served,
            ..
        }) = next(after)
        {
            for (shard, _) in self.work_items_of_scope(WorkKind::QueryChannel, collection, served.0) {
                let leaders = self.leaders(shard).into_iter();
                updates.extend(leaders.map(|leader| (leader, WorkerUpdate::NodeRestarted(shard, node))));
            }
            // Skip to the next collection, because a worker serves at most one replica of each.
            after = WorkItemId::QuerySegment {
                collection,
                replica,
                segment,
            };
        }
    }
}

fn decode_both<T>(change: &Change, read: impl Fn(&[u8], &[u8]) -> Option<T>) -> (Option<T>, Option<T>) {
    let side = |row: Option<&Row>| read(&change.key, &row?.value);
    (side(change.before.as_deref()), side(change.after.as_deref()))
}

#[cfg(test)]
mod tests {
    use quorate_state::feature;

    use super::*;
    use crate::command::{CoordinatorCommand as Command, OpenSession};
    use crate::fixture::{TestState, create, drop_collection, worker};
    use crate::object_id::LeaseId;
    use crate::session::WorkerKind;
    use crate::work::command::{WorkCommand, WorkMove, WorkReport, WorkStatus};

    #[test]
    fn worker_is_notified_of_assignments_but_not_of_its_confirmations() {
        let mut state = TestState::at_feature_level(feature::WORK);
        let mut data_node = worker("d1");
        data_node.kind = WorkerKind::DataNode;
        let open = OpenSession {
            worker: data_node,
            ttl_ms: 10_000,
        };

        for command in [create("c"), Command::OpenSession(open)] {
            state.apply(&command).expect("accepted");
        }
        let image = state.image();
        let worker = image.workers().next().expect("a worker").id;
        let session = image.session(LeaseId(worker.0)).expect("its session");
        let mut unassigned = image.unassigned_work(WorkKind::DataChannel);
        let (_, work) = unassigned.next().expect("a channel");
        let report = |status| {
            Command::Work(WorkCommand::Report {
                session: session.id,
                epoch: session.epoch,
                reports: vec![WorkReport { work, status }],
            })
        };
        let planned = WorkMove {
            work,
            from: None,
            to: worker,
        };
        let draining = true;
        let work_update = (worker, WorkerUpdate::Assignment(work));
        let steps = [
            (
                "assigned",
                Command::Work(WorkCommand::Assign { moves: vec![planned] }),
                vec![work_update],
            ),
            ("confirmed", report(WorkStatus::Held { generation: 0 }), vec![]),
            (
                "the worker starts draining",
                Command::Work(WorkCommand::Drain { worker, draining }),
                vec![(worker, WorkerUpdate::WorkerState)],
            ),
            ("collection dropped", drop_collection("c"), vec![work_update]),
            ("released", report(WorkStatus::Released), vec![work_update]),
        ];
        for (name, command, want) in steps {
            let from = state.image().revision().next();
            state
                .apply(&command)
                .unwrap_or_else(|rejection| panic!("{name}: {rejection}"));
            let image = state.image();
            let change_sets: Vec<_> = image.history(from).expect("the history is retained").collect();
            let changes = change_sets.iter().flat_map(|set| &set.changes);
            let updates: Vec<_> = changes.flat_map(|change| image.worker_updates(change)).collect();
            assert_eq!(updates, want, "{name}");
        }
    }
}
