//! Splits one update of a worker into messages of bounded size.
//!
//! Assignments come first, then a view (the location of each segment) of each shard that the worker leads. A
//! new shard leader gets the whole view.

use std::collections::BTreeSet;

use quorate_api::v1;
use quorate_coordinator::{Assignment, SegmentId, Work, WorkKind, WorkerId, WorkerUpdate};
use quorate_machine::Image;
use quorate_types::Revision;

use super::pending_updates::Update;
use crate::convert::{assignment, shard_view};

const ITEMS_PER_MESSAGE: usize = 256;
/// The maximum number of segments read for one message. Reading them blocks a thread for a few milliseconds.
const SEGMENTS_PER_MESSAGE: usize = 256;

/// The part of an update that has not been sent yet.
#[derive(Debug)]
pub(super) struct UpdateBatch {
    worker: WorkerId,
    /// A snapshot of the state at the revision `until`, from which all messages are built.
    image: Image,
    until: Revision,
    items: WorkItems,
    /// Full views that remain to be sent, each with the last segment sent so far (`None` at first).
    shards: Vec<(Work, Option<SegmentId>)>,
    /// Incremental changes to views, in reverse order.
    changes: Vec<WorkerUpdate>,
    /// A cache of the nodes referenced so far. Most shards use the same nodes.
    nodes: shard_view::NodeCache,
    has_views: bool,
}

#[derive(Debug)]
enum WorkItems {
    /// The worker's full list of assignments, resuming after the item `after`.
    All { after: Option<Work> },
    /// Only these items, in reverse order.
    Changed(Vec<Work>),
}

impl UpdateBatch {
    pub(super) fn new(worker: WorkerId, update: Update) -> Self {
        let (mut items, mut changes) = (Vec::new(), Vec::new());
        for change in update.changes.into_iter().rev() {
            match change {
                WorkerUpdate::Worker => {}
                WorkerUpdate::Work(work) => items.push(work),
                WorkerUpdate::Segment(..) | WorkerUpdate::Node(..) => changes.push(change),
            }
        }
        Self {
            worker,
            image: update.image,
            until: update.until,
            items: if update.full_state {
                WorkItems::All { after: None }
            } else {
                WorkItems::Changed(items)
            },
            shards: Vec::new(),
            changes,
            nodes: shard_view::NodeCache::new(),
            has_views: false,
        }
    }

    pub(super) fn until(&self) -> Revision {
        self.until
    }

    pub(super) fn is_finished(&self) -> bool {
        let no_items = matches!(&self.items, WorkItems::Changed(items) if items.is_empty());
        no_items && self.shards.is_empty() && self.changes.is_empty()
    }

    pub(super) fn has_views(&self) -> bool {
        self.has_views
    }

    /// Builds the next message. Omits the items in `finished`, which the worker has since reported as
    /// released, failed or built. Withholds an order to release an item if `defer_release` returns true.
    pub(super) fn next(
        &mut self,
        finished: &BTreeSet<Work>,
        defer_release: impl FnMut(&Image, &Assignment) -> bool,
    ) -> v1::Assignments {
        let draining = self
            .image
            .worker(self.worker)
            .is_some_and(|worker| worker.draining);
        let mut message = v1::Assignments {
            draining,
            ..Default::default()
        };
        self.add_assignments(&mut message, finished, defer_release);
        if matches!(&self.items, WorkItems::Changed(items) if items.is_empty()) {
            let mut budget = SEGMENTS_PER_MESSAGE;
            while budget > 0 && self.add_view(&mut message, &mut budget).is_some() {}
        }
        self.has_views |= !message.shards.is_empty();
        message
    }

    fn add_assignments(
        &mut self,
        message: &mut v1::Assignments,
        finished: &BTreeSet<Work>,
        mut defer_release: impl FnMut(&Image, &Assignment) -> bool,
    ) {
        let image = &self.image;
        match &mut self.items {
            WorkItems::All { after } => {
                message.anew = after.is_none(); // `anew`: replace the worker's whole list.
                let mut remaining = image.assignments_after(self.worker, *after);
                for mut assigned in remaining.by_ref().take(ITEMS_PER_MESSAGE) {
                    *after = Some(assigned.work);
                    if finished.contains(&assigned.work) {
                        continue;
                    }
                    // A worker drops what a full list omits, so list a deferred release as a normal item.
                    assigned.release &= !defer_release(image, &assigned);
                    Self::add_assignment(image, &assigned, message, &mut self.shards);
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
                        Some(assigned) if finished.contains(&work) || defer_release(image, &assigned) => {}
                        Some(assigned) => Self::add_assignment(image, &assigned, message, &mut self.shards),
                        None => message.gone.push(assignment::work(work)),
                    }
                }
            }
        }
    }

    fn add_assignment(
        image: &Image,
        assigned: &Assignment,
        message: &mut v1::Assignments,
        shards: &mut Vec<(Work, Option<SegmentId>)>,
    ) {
        message.assignments.push(assignment::assignment(image, assigned));
        if assigned.work.kind() == WorkKind::QueryChannel && !assigned.release {
            shards.push((assigned.work, None));
        }
    }

    /// Adds the next part of a view to `message`. Returns `None` if no view is left.
    fn add_view(&mut self, message: &mut v1::Assignments, budget: &mut usize) -> Option<()> {
        let image = &self.image;
        if let Some((shard_work, after)) = self.shards.last_mut() {
            let mut view = shard_view::ViewBuilder::new(image, *shard_work, &mut self.nodes);
            if after.is_none() {
                view.begin();
            }
            let mut flushed = image.flushed_shard_segments(*shard_work, after.unwrap_or_default());
            for (id, segment) in flushed.by_ref().take(*budget) {
                *after = Some(id);
                *budget -= 1;
                segment.into_iter().for_each(|segment| view.add_segment(segment));
            }
            *budget = budget.saturating_sub(1);
            message.shards.push(view.finish());
            if flushed.next().is_none() {
                self.shards.pop();
            }
            return Some(());
        }
        let shard_work = shard_of(self.changes.last()?)?;
        let mut view = shard_view::ViewBuilder::new(image, shard_work, &mut self.nodes);
        while *budget > 0
            && let Some(change) = self.changes.pop_if(|change| shard_of(change) == Some(shard_work))
        {
            *budget -= 1;
            match change {
                WorkerUpdate::Segment(_, id) => match image.shard_segment(shard_work, id) {
                    Some(segment) => view.add_segment(segment),
                    None => view.remove_segment(id),
                },
                WorkerUpdate::Node(_, node) => {
                    view.add_node(node);
                }
                WorkerUpdate::Worker | WorkerUpdate::Work(_) => {}
            }
        }
        // The shard may have been reassigned since the change.
        let assigned = image.assignment(self.worker, shard_work);
        if assigned.is_some_and(|assigned| !assigned.release) {
            message.shards.push(view.finish());
        }
        Some(())
    }
}

fn shard_of(change: &WorkerUpdate) -> Option<Work> {
    match change {
        WorkerUpdate::Segment(shard, _) | WorkerUpdate::Node(shard, _) => Some(*shard),
        WorkerUpdate::Worker | WorkerUpdate::Work(_) => None,
    }
}
