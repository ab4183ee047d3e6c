//! Determines which workers must be notified of a change.
//!
//! Every change to what a worker should do produces an update for it, but its own confirmation of an
//! assignment does not. A current or upcoming shard leader gets an update for each segment whose
//! [`Place`](crate::Place) may have changed. So a leader that receives the full view once, and then these
//! updates, knows the view at every revision.

use quorate_types::Epoch;

use super::row::{ASSIGNMENTS, Assignment, WORKS};
use super::{Holding, Work, WorkKind, worker};
use crate::domain::query;
use crate::image::Image;
use crate::keyspace::{Change, Row};
use crate::object_id::{CollectionId, QueryReplicaId, SegmentId, WorkerId};
use crate::table::{FixedKey, TableTag};

/// An update that a worker must be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WorkNews {
    /// The worker was added or removed, or started or stopped draining.
    Worker,
    /// The worker must load, reload or release this item, or no longer has it.
    Work(Work),
    /// In a shard that the worker leads, a segment may be searched elsewhere now.
    Segment(Work, SegmentId),
    /// A node that serves segments of such a shard has restarted, perhaps at another address.
    Node(Work, WorkerId),
}

impl Image {
    /// The workers that a change affects, each with its update. The image must include the change, and may
    /// include later ones, because a worker that became a shard leader since then gets the full view anyway.
    #[must_use]
    pub fn work_news(&self, change: &Change) -> Vec<(WorkerId, WorkNews)> {
        let mut updates = Vec::new();
        self.collect_updates(change, &mut updates);
        updates
    }

    /// The return value only serves to exit early with `?`.
    fn collect_updates(&self, change: &Change, updates: &mut Vec<(WorkerId, WorkNews)>) -> Option<()> {
        match TableTag::of(&change.key)? {
            TableTag::Assignment => {
                let (old, new) = change.decode_both(|key, value| ASSIGNMENTS.decode(key, value));
                let desired = |assignment: &Assignment| (assignment.release, assignment.generation);
                let ((worker, work), _) = <(WorkerId, Work)>::read(&change.key[1..])?;
                if old.as_ref().map(desired) != new.as_ref().map(desired) {
                    updates.push((worker, WorkNews::Work(work)));
                }
                // Only a first confirmation matters here. Losing an item also changes its holder, which is
                // handled below.
                let has_reported_held = |assignment: Assignment| assignment.held_epoch != Epoch(0);
                if old.map(has_reported_held) == Some(false) && new.map(has_reported_held) == Some(true) {
                    self.notify_shard_leaders(work, updates);
                }
            }
            TableTag::Worker => {
                let (old, new) = change.decode_both(worker::read);
                let (id, _) = WorkerId::read(&change.key[1..])?;
                if old.as_ref().map(|worker| worker.draining) != new.as_ref().map(|worker| worker.draining) {
                    updates.push((id, WorkNews::Worker));
                }
                let (old, new) = (old?.session?, new?.session?);
                if old != new {
                    self.notify_of_restart(id, updates);
                }
            }
            TableTag::Work => {
                let (work, _) = Work::read(&change.key[1..])?;
                if work.kind() == WorkKind::QuerySegment {
                    let (old, new) = change.decode_both(|key, value| WORKS.decode(key, value));
                    let is_wanted =
                        |holding: &Option<Holding>| holding.as_ref().is_some_and(|state| !state.retired);
                    let holder = |holding: &Option<Holding>| holding.as_ref().and_then(|state| state.holder);
                    // Assigning an unassigned item changes no place, because the new holder has not loaded it
                    // yet.
                    let has_left = holder(&old).is_some() && holder(&old) != holder(&new);
                    if has_left || is_wanted(&old) != is_wanted(&new) {
                        self.notify_shard_leaders(work, updates);
                    }
                }
            }
            TableTag::Arrival => {
                let (old, new) = change.decode_both(query::waits);
                if old != new {
                    type Place = (CollectionId, (QueryReplicaId, SegmentId));
                    let ((collection, (replica, segment)), _) = Place::read(&change.key[1..])?;
                    let work = Work::QuerySegment {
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
            // A view lists a segment before the load has created its assignment, so no other row need change
            // with it.
            TableTag::DroppedSegment if change.after.is_some() => {
                let ((_, (collection, segment)), _) =
                    <(u64, (CollectionId, SegmentId))>::read(&change.key[1..])?;
                self.notify_in_all_replicas(collection, segment, updates);
            }
            // Loading or releasing a partition changes the place of all its segments: resend the whole views.
            TableTag::Load => {
                let (old, new) = change.decode_both(query::load::read);
                let (old, new) = (old?, new?);
                if old.partitions != new.partitions {
                    for replica in &new.replicas {
                        for (shard, _) in
                            self.works_of_scope(WorkKind::QueryChannel, new.collection, replica.id.0)
                        {
                            let leaders = self.leaders(shard).into_iter();
                            updates.extend(leaders.map(|leader| (leader, WorkNews::Work(shard))));
                        }
                    }
                }
            }
            _ => {}
        }
        Some(())
    }

    fn notify_in_all_replicas(
        &self,
        collection: CollectionId,
        segment: SegmentId,
        updates: &mut Vec<(WorkerId, WorkNews)>,
    ) {
        for replica in self.load(collection).into_iter().flat_map(|load| load.replicas) {
            let work = Work::QuerySegment {
                collection,
                replica: replica.id,
                segment,
            };
            self.notify_shard_leaders(work, updates);
        }
    }

    /// Notifies the shard's leaders that a segment's place may have changed.
    fn notify_shard_leaders(&self, work: Work, updates: &mut Vec<(WorkerId, WorkNews)>) {
        let (collection, replica, segment) = work.parts();
        let shards = match self.shard_of(work) {
            Some(shard) => vec![shard],
            // The segment is purged and its shard is unknown, so notify the leaders of all shards.
            None => {
                let all = self.works_of_scope(WorkKind::QueryChannel, collection, replica);
                all.map(|(shard, _)| shard).collect()
            }
        };
        for shard in shards {
            let leaders = self.leaders(shard).into_iter();
            updates.extend(leaders.map(|leader| (leader, WorkNews::Segment(shard, SegmentId(segment)))));
        }
    }

    /// Notifies the leaders of the replicas that a restarted node serves.
    fn notify_of_restart(&self, node: WorkerId, updates: &mut Vec<(WorkerId, WorkNews)>) {
        let (replica, segment) = (QueryReplicaId(u64::MAX), SegmentId(u64::MAX));
        let mut after = Work::QuerySegment {
            collection: CollectionId(0),
            replica,
            segment,
        };
        let next = |after| Some(self.assignments_after(node, Some(after)).next()?.work);
        while let Some(Work::QuerySegment {
            collection,
            replica: served,
            ..
        }) = next(after)
        {
            for (shard, _) in self.works_of_scope(WorkKind::QueryChannel, collection, served.0) {
                let leaders = self.leaders(shard).into_iter();
                updates.extend(leaders.map(|leader| (leader, WorkNews::Node(shard, node))));
            }
            // Skip to the next collection, because a worker serves at most one replica of each.
            after = Work::QuerySegment {
                collection,
                replica,
                segment,
            };
        }
    }
}

impl Change {
    /// Decodes the row before and after the change with `read`.
    fn decode_both<T>(&self, read: impl Fn(&[u8], &[u8]) -> Option<T>) -> (Option<T>, Option<T>) {
        let side = |row: Option<&Row>| read(&self.key, &row?.value);
        (side(self.before.as_deref()), side(self.after.as_deref()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::OpenSession;
    use crate::command::Command;
    use crate::domain::session::WorkerKind;
    use crate::feature;
    use crate::fixture::{Log, create, drop, worker};
    use crate::object_id::LeaseId;
    use crate::work::{Said, WorkCommand, WorkKind, WorkMove, WorkReport};

    #[test]
    fn worker_is_notified_of_assignments_but_not_of_its_confirmations() {
        let mut log = Log::new();
        let mut data_node = worker("d1");
        data_node.kind = WorkerKind::DataNode;
        let open = OpenSession {
            worker: data_node,
            ttl_ms: 10_000,
        };
        let level = feature::WORK;
        for command in [
            Command::RaiseFeatureLevel { level },
            create("c"),
            Command::OpenSession(open),
        ] {
            log.apply(&command).expect("accepted");
        }
        let image = log.machine.image();
        let worker = image.workers().next().expect("a worker").id;
        let session = image.session(LeaseId(worker.0)).expect("its session");
        let mut free = image.free_works(WorkKind::DataChannel);
        let (_, work) = free.next().expect("a channel");
        let report = |said| {
            Command::Work(WorkCommand::Report {
                session: session.id,
                epoch: session.epoch,
                reports: vec![WorkReport { work, said }],
            })
        };
        let planned = WorkMove {
            work,
            from: None,
            to: worker,
        };
        let draining = true;
        let about = (worker, WorkNews::Work(work));
        let steps = [
            (
                "given",
                Command::Work(WorkCommand::Assign { moves: vec![planned] }),
                vec![about],
            ),
            ("held", report(Said::Held { generation: 0 }), vec![]),
            (
                "drained",
                Command::Work(WorkCommand::Drain { worker, draining }),
                vec![(worker, WorkNews::Worker)],
            ),
            ("to be released", drop("c"), vec![about]),
            ("released", report(Said::Released), vec![about]),
        ];
        for (name, command, want) in steps {
            let from = log.machine.image().revision().next();
            log.apply(&command)
                .unwrap_or_else(|refusal| panic!("{name}: {refusal}"));
            let image = log.machine.image();
            let sets: Vec<_> = image.history(from).expect("it is kept").collect();
            let changes = sets.iter().flat_map(|set| &set.changes);
            let updates: Vec<_> = changes.flat_map(|change| image.work_news(change)).collect();
            assert_eq!(updates, want, "{name}");
        }
    }
}
