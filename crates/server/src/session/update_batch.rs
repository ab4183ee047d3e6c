//! Splits one update of a worker into messages of bounded size.
//!
//! Assignments come first, then the views of the shards that the worker leads. A new shard leader gets the
//! whole view.

use std::collections::BTreeSet;

use quorate_api::v1;
use quorate_replica::machine::{Assignment, Image, SegmentId, Work, WorkKind, WorkNews, WorkerId};
use quorate_types::Revision;

use super::pending_updates::Update;
use crate::convert::{assignment, shard};

/// Works in one message.
const WORKS_PER_MESSAGE: usize = 256;
/// Segments of views that one message looks at. It takes some milliseconds, for which a thread does nothing else.
const SEGMENTS_PER_MESSAGE: usize = 256;

/// The part of an update that has not been sent yet.
#[derive(Debug)]
pub(super) struct UpdateBatch {
    worker: WorkerId,
    image: Image,
    until: Revision,
    works: Works,
    /// Whole views that are still to be told, and the segment after which the last one goes on; `None`: it has not begun.
    shards: Vec<(Work, Option<SegmentId>)>,
    /// What has changed in others, in reverse.
    changes: Vec<WorkNews>,
    /// Those that were named so far: most shards are on the same ones.
    nodes: shard::Nodes,
    has_views: bool,
}

#[derive(Debug)]
enum Works {
    /// All, after this one.
    List { after: Option<Work> },
    /// These, in reverse.
    These(Vec<Work>),
}

impl UpdateBatch {
    pub(super) fn new(worker: WorkerId, update: Update) -> Self {
        let (mut works, mut changes) = (Vec::new(), Vec::new());
        for news in update.news.into_iter().rev() {
            match news {
                WorkNews::Worker => {}
                WorkNews::Work(work) => works.push(work),
                WorkNews::Segment(..) | WorkNews::Node(..) => changes.push(news),
            }
        }
        Self {
            worker,
            image: update.image,
            until: update.until,
            works: if update.anew {
                Works::List { after: None }
            } else {
                Works::These(works)
            },
            shards: Vec::new(),
            changes,
            nodes: shard::Nodes::new(),
            has_views: false,
        }
    }

    /// The state's revision.
    pub(super) fn until(&self) -> Revision {
        self.until
    }

    pub(super) fn is_over(&self) -> bool {
        let no_works = matches!(&self.works, Works::These(works) if works.is_empty());
        no_works && self.shards.is_empty() && self.changes.is_empty()
    }

    /// Whether views were among what was told.
    pub(super) fn has_views(&self) -> bool {
        self.has_views
    }

    /// The next message. Nothing is said of what has `ended` since; and what `keeps` says is kept, the worker is not told to let go of.
    pub(super) fn next(
        &mut self,
        ended: &BTreeSet<Work>,
        keeps: impl FnMut(&Image, &Assignment) -> bool,
    ) -> v1::Assignments {
        let draining = self
            .image
            .worker(self.worker)
            .is_some_and(|worker| worker.draining);
        let mut told = v1::Assignments {
            draining,
            ..Default::default()
        };
        self.tell_works(&mut told, ended, keeps);
        if matches!(&self.works, Works::These(works) if works.is_empty()) {
            let mut room = SEGMENTS_PER_MESSAGE;
            while room > 0 && self.tell_view(&mut told, &mut room).is_some() {}
        }
        self.has_views |= !told.shards.is_empty();
        told
    }

    fn tell_works(
        &mut self,
        told: &mut v1::Assignments,
        ended: &BTreeSet<Work>,
        mut keeps: impl FnMut(&Image, &Assignment) -> bool,
    ) {
        let image = &self.image;
        match &mut self.works {
            Works::List { after } => {
                told.anew = after.is_none();
                let mut given = image.assignments_after(self.worker, *after);
                for mut given in given.by_ref().take(WORKS_PER_MESSAGE) {
                    *after = Some(given.work);
                    if ended.contains(&given.work) {
                        continue;
                    }
                    // What a whole list does not name is gone.
                    given.release &= !keeps(image, &given);
                    Self::give(image, &given, told, &mut self.shards);
                }
                if given.next().is_none() {
                    self.works = Works::These(Vec::new());
                }
            }
            Works::These(works) => {
                for work in works
                    .split_off(works.len().saturating_sub(WORKS_PER_MESSAGE))
                    .into_iter()
                    .rev()
                {
                    match image.assignment(self.worker, work) {
                        Some(given) if ended.contains(&work) || keeps(image, &given) => {}
                        Some(given) => Self::give(image, &given, told, &mut self.shards),
                        None => told.gone.push(assignment::work(work)),
                    }
                }
            }
        }
    }

    fn give(
        image: &Image,
        given: &Assignment,
        told: &mut v1::Assignments,
        shards: &mut Vec<(Work, Option<SegmentId>)>,
    ) {
        told.assignments.push(assignment::assignment(image, given));
        if given.work.kind() == WorkKind::QueryChannel && !given.release {
            shards.push((given.work, None));
        }
    }

    /// Tells the next part of a view; `None` when there is none.
    fn tell_view(&mut self, told: &mut v1::Assignments, room: &mut usize) -> Option<()> {
        let image = &self.image;
        if let Some((of, after)) = self.shards.last_mut() {
            let mut view = shard::View::new(image, *of, &mut self.nodes);
            if after.is_none() {
                view.begin();
            }
            let mut flushed = image.flushed_shard_segments(*of, after.unwrap_or_default());
            for (id, segment) in flushed.by_ref().take(*room) {
                *after = Some(id);
                *room -= 1;
                segment.into_iter().for_each(|segment| view.tell(segment));
            }
            *room = room.saturating_sub(1);
            told.shards.push(view.finish());
            if flushed.next().is_none() {
                self.shards.pop();
            }
            return Some(());
        }
        let of = shard_of(self.changes.last()?)?;
        let mut view = shard::View::new(image, of, &mut self.nodes);
        while *room > 0
            && let Some(change) = self.changes.pop_if(|change| shard_of(change) == Some(of))
        {
            *room -= 1;
            match change {
                WorkNews::Segment(_, id) => match image.shard_segment(of, id) {
                    Some(segment) => view.tell(segment),
                    None => view.forget(id),
                },
                WorkNews::Node(_, node) => {
                    view.name(node);
                }
                WorkNews::Worker | WorkNews::Work(_) => {}
            }
        }
        // It may have been given to another since.
        let given = image.assignment(self.worker, of);
        if given.is_some_and(|given| !given.release) {
            told.shards.push(view.finish());
        }
        Some(())
    }
}

fn shard_of(news: &WorkNews) -> Option<Work> {
    match news {
        WorkNews::Segment(shard, _) | WorkNews::Node(shard, _) => Some(*shard),
        WorkNews::Worker | WorkNews::Work(_) => None,
    }
}
