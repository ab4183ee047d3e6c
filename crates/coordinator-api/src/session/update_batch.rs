//! Splits one update for a worker into messages of bounded size.
//!
//! Assignments come first. Then comes the segment map of each shard that the worker leads, which says which
//! query node serves each segment. A new shard leader gets the full map, and after that only its changes.

use std::collections::BTreeSet;

use quorate_api::v1;
use quorate_coordinator::{Assignment, SegmentId, WorkItemId, WorkKind, WorkerId, WorkerUpdate};
use quorate_machine::StateImage;
use quorate_types::Revision;

use super::pending_updates::Update;
use crate::convert::vector::{assignment, segment_map};

const ITEMS_PER_MESSAGE: usize = 256;
/// The maximum number of segments read for one message. Reading them blocks a thread for a few milliseconds.
const SEGMENTS_PER_MESSAGE: usize = 256;

/// The part of an update that has not been sent yet.
#[derive(Debug)]
pub(super) struct UpdateBatch {
    worker: WorkerId,
    /// A snapshot of the state at `revision`, from which all messages are built.
    image: StateImage,
    revision: Revision,
    items: WorkItems,
    /// The shards whose full map is still unsent, each with the last segment sent so far (`None` at first).
    full_maps: Vec<(WorkItemId, Option<SegmentId>)>,
    /// Incremental changes to segment maps, in reverse order.
    changes: Vec<WorkerUpdate>,
    /// The query nodes that the segment maps have named so far. Most shards use the same nodes.
    node_cache: segment_map::NodeCache,
    has_sent_segment_maps: bool,
}

#[derive(Debug)]
enum WorkItems {
    /// The worker's full list of assignments, resuming after the item `last_sent`.
    All { last_sent: Option<WorkItemId> },
    /// Only these items, in reverse order.
    Changed(Vec<WorkItemId>),
}

impl UpdateBatch {
    pub(super) fn new(worker: WorkerId, update: Update) -> Self {
        let (mut items, mut changes) = (Vec::new(), Vec::new());
        for change in update.changes.into_iter().rev() {
            match change {
                WorkerUpdate::WorkerState | WorkerUpdate::Value(_) => {}
                WorkerUpdate::Assignment(work) => items.push(work),
                WorkerUpdate::SegmentLocation(..) | WorkerUpdate::NodeRestarted(..) => changes.push(change),
            }
        }
        Self {
            worker,
            image: update.image,
            revision: update.revision,
            items: if update.full_state {
                WorkItems::All { last_sent: None }
            } else {
                WorkItems::Changed(items)
            },
            full_maps: Vec::new(),
            changes,
            node_cache: segment_map::NodeCache::new(),
            has_sent_segment_maps: false,
        }
    }

    pub(super) fn revision(&self) -> Revision {
        self.revision
    }

    pub(super) fn is_finished(&self) -> bool {
        let no_items = matches!(&self.items, WorkItems::Changed(items) if items.is_empty());
        no_items && self.full_maps.is_empty() && self.changes.is_empty()
    }

    pub(super) fn has_sent_segment_maps(&self) -> bool {
        self.has_sent_segment_maps
    }

    /// Builds the next message. Omits the items that the worker has reported as done (unloaded, failed or
    /// built). Holds back an order to release (unload) an item while `defer_release` returns true.
    pub(super) fn next(
        &mut self,
        done_items: &BTreeSet<WorkItemId>,
        defer_release: impl FnMut(&StateImage, &Assignment) -> bool,
    ) -> v1::Assignments {
        let draining = self
            .image
            .worker(self.worker)
            .is_some_and(|worker| worker.draining);
        let mut message = v1::Assignments {
            draining,
            ..Default::default()
        };
        self.add_assignments(&mut message, done_items, defer_release);
        if matches!(&self.items, WorkItems::Changed(items) if items.is_empty()) {
            let mut budget = SEGMENTS_PER_MESSAGE;
            while budget > 0 && self.add_segment_map(&mut message, &mut budget).is_some() {}
        }
        self.has_sent_segment_maps |= !message.shards.is_empty();
        message
    }

    fn add_assignments(
        &mut self,
        message: &mut v1::Assignments,
        done_items: &BTreeSet<WorkItemId>,
        mut defer_release: impl FnMut(&StateImage, &Assignment) -> bool,
    ) {
        let image = &self.image;
        match &mut self.items {
            WorkItems::All { last_sent } => {
                message.anew = last_sent.is_none(); // `anew`: replace the worker's whole list.
                let mut remaining = image.assignments_after(self.worker, *last_sent);
                for mut assigned in remaining.by_ref().take(ITEMS_PER_MESSAGE) {
                    *last_sent = Some(assigned.work);
                    if done_items.contains(&assigned.work) {
                        continue;
                    }
                    // A worker drops what a full list omits, so an item whose release is deferred is
                    // listed as still assigned.
                    assigned.release &= !defer_release(image, &assigned);
                    Self::add_assignment(image, &assigned, message, &mut self.full_maps);
                }
                if remaining.next().is_none() {
                    self.items = WorkItems::Changed(Vec::new());
                }
            }
            WorkItems::Changed(items) => {
                for work in items
                    .split_off(items.len().saturating_sub(ITEMS_PER_MESSAGE))
                    .into_iter()
                    .rev()
                {
                    match image.assignment(self.worker, work) {
                        Some(assigned) if done_items.contains(&work) || defer_release(image, &assigned) => {}
                        Some(assigned) => {
                            Self::add_assignment(image, &assigned, message, &mut self.full_maps)
                        }
                        None => message.gone.push(assignment::work_to_proto(work)), // No longer assigned.
                    }
                }
            }
        }
    }

    fn add_assignment(
        image: &StateImage,
        assigned: &Assignment,
        message: &mut v1::Assignments,
        full_maps: &mut Vec<(WorkItemId, Option<SegmentId>)>,
    ) {
        message.assignments.push(assignment::to_proto(image, assigned));
        if assigned.work.kind() == WorkKind::QueryChannel && !assigned.release {
            full_maps.push((assigned.work, None));
        }
    }

    /// Adds the next part of a segment map to `message`. Returns `None` if no map is left.
    fn add_segment_map(&mut self, message: &mut v1::Assignments, budget: &mut usize) -> Option<()> {
        let image = &self.image;
        if let Some((shard_id, last_sent)) = self.full_maps.last_mut() {
            let mut map = segment_map::SegmentMapBuilder::new(image, *shard_id, &mut self.node_cache);
            if last_sent.is_none() {
                map.begin_full_map();
            }
            let mut flushed = image.flushed_shard_segments(*shard_id, last_sent.unwrap_or_default());
            for (id, segment) in flushed.by_ref().take(*budget) {
                *last_sent = Some(id);
                *budget -= 1;
                segment.into_iter().for_each(|segment| map.add_segment(segment));
            }
            *budget = budget.saturating_sub(1); // An empty shard also costs one.
            message.shards.push(map.finish());
            if flushed.next().is_none() {
                self.full_maps.pop();
            }
            return Some(());
        }
        let shard_id = shard_of(self.changes.last()?)?;
        let mut map = segment_map::SegmentMapBuilder::new(image, shard_id, &mut self.node_cache);
        while *budget > 0
            && let Some(change) = self.changes.pop_if(|change| shard_of(change) == Some(shard_id))
        {
            *budget -= 1;
            match change {
                WorkerUpdate::SegmentLocation(_, id) => match image.shard_segment(shard_id, id) {
                    Some(segment) => map.add_segment(segment),
                    None => map.remove_segment(id),
                },
                WorkerUpdate::NodeRestarted(_, node) => {
                    map.add_node(node);
                }
                WorkerUpdate::WorkerState | WorkerUpdate::Assignment(_) | WorkerUpdate::Value(_) => {}
            }
        }
        // The shard may have been reassigned since the change.
        let assigned = image.assignment(self.worker, shard_id);
        if assigned.is_some_and(|assigned| !assigned.release) {
            message.shards.push(map.finish());
        }
        Some(())
    }
}

fn shard_of(change: &WorkerUpdate) -> Option<WorkItemId> {
    match change {
        WorkerUpdate::SegmentLocation(shard, _) | WorkerUpdate::NodeRestarted(shard, _) => Some(*shard),
        WorkerUpdate::WorkerState | WorkerUpdate::Assignment(_) | WorkerUpdate::Value(_) => None,
    }
}
