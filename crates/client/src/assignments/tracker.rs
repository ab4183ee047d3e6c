//! The worker's side of `assignment.proto`, as a pure state machine: what to hold, what is held and what to
//! report.
//!
//! Each assignment has one action at a time, and the cluster's latest instruction wins. An assignment that
//! ended here is not taken again until the cluster has acknowledged the end. Unacknowledged reports are sent
//! again on the next stream.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use quorate_api::v1;
use quorate_api::v1::attach_request::Kind as Asked;
use quorate_api::v1::work_report::Said;
use quorate_types::limits::REPORTS_PER_MESSAGE_MAX;

use super::key::{Key, key};
use super::view::{Shard, Views};

/// A message with this much is full; what is told of one work has room beside it.
const REPORT_BYTES: usize = 512 * 1024;

/// What a handler is to do.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Action {
    /// Take this, or take it anew in place.
    Take(v1::Assignment),
    /// Stop taking this; a [`Action::Leave`] follows.
    Interrupt(Key),
    /// Let go of this.
    Leave(v1::Assignment),
}

/// The result of an [`Action`].
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ActionResult {
    Taken { generation: u32 },
    Built(v1::BuiltIndex),
    Failed(String),
    Interrupted,
    Left,
}

/// The desired and actual state of each assignment, and the reports to send.
#[derive(Debug, Default)]
pub(crate) struct AssignmentTracker {
    revision: u64,
    draining: bool,
    entries: BTreeMap<Key, Entry>,
    /// The works that a whole list has named so far, while one is being told.
    listed: Option<BTreeSet<Key>>,
    to_take: BTreeSet<Key>,
    to_leave: BTreeSet<Key>,
    to_interrupt: BTreeSet<Key>,
    /// The last word on each work that was not sent yet.
    words: BTreeMap<Key, Said>,
    /// Sent and not answered.
    sent: Option<v1::ReportWork>,
    /// To be sent again: the stream is another one.
    again: bool,
    last_number: u64,
    drain: Drain,
    views: Views,
    /// More is told at once; until then no shard has its whole view.
    midway: bool,
    /// Views that the cluster is to know are searched by.
    to_see: Option<u64>,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Drain {
    #[default]
    Unwanted,
    Wanted,
    /// On this stream.
    Asked,
}

#[derive(Debug)]
struct Entry {
    wish: Wish,
    stage: Stage,
    /// As it was told last, or, once it is to be let go of, as it was taken.
    told: v1::Assignment,
}

/// What the cluster wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wish {
    Hold,
    /// It waits for word that it is let go of.
    Release,
    Gone,
}

/// What is here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Nothing,
    /// A handler takes it.
    Taking,
    /// Taken in part: its handler was interrupted.
    Part,
    Held {
        generation: u32,
    },
    /// A handler lets go of it.
    Leaving,
    /// It ended here, and the cluster has not answered to that yet.
    Ended,
}

impl AssignmentTracker {
    pub(crate) fn is_draining(&self) -> bool {
        self.draining
    }

    /// How many works are here, or on their way.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// What is held now. An index task is for as long as it is worked at.
    pub(crate) fn held(&self) -> Vec<v1::Assignment> {
        let is_task = |entry: &Entry| {
            let work = entry.told.work.as_ref();
            work.is_some_and(|work| work.kind() == v1::WorkKind::IndexTask)
        };
        let held = self.entries.values().filter(|entry| match entry.stage {
            Stage::Held { .. } => true,
            Stage::Taking => is_task(entry),
            _ => false,
        });
        held.map(|entry| entry.told.clone()).collect()
    }

    /// What a stream is opened with.
    pub(crate) fn takes(&self) -> v1::TakeWork {
        let revision = self.revision;
        v1::TakeWork { revision }
    }

    /// The session has another stream.
    pub(crate) fn attached(&mut self) {
        self.again = self.sent.is_some();
        // A list that broke off begins anew.
        self.listed = None;
        self.views.broke_off();
        self.to_see = None;
        if self.drain == Drain::Asked {
            self.drain = Drain::Wanted;
        }
    }

    /// The worker is to be emptied.
    pub(crate) fn drain(&mut self) {
        if self.drain == Drain::Unwanted {
            self.drain = Drain::Wanted;
        }
    }

    /// The cluster says what is to be held.
    pub(crate) fn told(&mut self, told: v1::Assignments) {
        if told.anew {
            self.listed = Some(BTreeSet::new());
        }
        self.draining = told.draining;
        for assignment in told.assignments {
            let Some(key) = assignment.work.as_ref().map(key) else {
                continue;
            };
            if let Some(listed) = &mut self.listed {
                listed.insert(key);
            }
            self.assigned(key, assignment);
        }
        for work in &told.gone {
            self.gone(key(work));
        }
        self.views.told(told.shards);
        self.midway = told.revision == 0;
        if told.revision != 0 {
            self.revision = told.revision;
            if let Some(listed) = self.listed.take() {
                let unlisted: Vec<_> = self
                    .entries
                    .keys()
                    .filter(|key| !listed.contains(key))
                    .copied()
                    .collect();
                unlisted.into_iter().for_each(|key| self.gone(key));
            }
            self.views.settle(|key| self.entries.contains_key(key));
            if told.view != 0 {
                self.to_see = Some(told.view);
            }
        }
    }

    fn assigned(&mut self, key: Key, told: v1::Assignment) {
        let wish = if told.release { Wish::Release } else { Wish::Hold };
        match self.entries.get_mut(&key) {
            Some(entry) if entry.stage == Stage::Ended => return,
            Some(entry) => {
                entry.wish = wish;
                if !told.release {
                    entry.told = told;
                }
            }
            None => {
                let stage = Stage::Nothing;
                self.entries.insert(key, Entry { wish, stage, told });
            }
        }
        self.settle(key);
    }

    fn gone(&mut self, key: Key) {
        if let Some(entry) = self
            .entries
            .get_mut(&key)
            .filter(|entry| entry.stage != Stage::Ended)
        {
            entry.wish = Wish::Gone;
            self.words.remove(&key);
            self.settle(key);
        }
    }

    /// Finds what is to be done for a work after something changed.
    fn settle(&mut self, key: Key) {
        for due in [&mut self.to_take, &mut self.to_leave, &mut self.to_interrupt] {
            due.remove(&key);
        }
        let Some(entry) = self.entries.get_mut(&key) else {
            return;
        };
        match (entry.wish, entry.stage) {
            (_, Stage::Ended | Stage::Leaving) => {}
            (Wish::Hold, Stage::Taking) => {}
            (Wish::Hold, Stage::Held { generation }) if generation == entry.told.generation => {}
            (Wish::Hold, Stage::Nothing | Stage::Part | Stage::Held { .. }) => {
                self.to_take.insert(key);
            }
            (_, Stage::Taking) => {
                self.to_interrupt.insert(key);
            }
            (_, Stage::Part | Stage::Held { .. }) => {
                self.to_leave.insert(key);
            }
            (Wish::Release, Stage::Nothing) => self.end(key, Said::Released(v1::WorkReleased {})),
            (Wish::Gone, Stage::Nothing) => {
                self.entries.remove(&key);
            }
        }
    }

    fn end(&mut self, key: Key, word: Said) {
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.stage = Stage::Ended;
            self.words.insert(key, word);
        }
    }

    /// The next deed; new ones are begun only as `takes` and `leaves` allow.
    pub(crate) fn action(&mut self, takes: bool, leaves: bool) -> Option<Action> {
        if let Some(key) = self.to_interrupt.pop_first() {
            return Some(Action::Interrupt(key));
        }
        if leaves && let Some(key) = self.to_leave.pop_first() {
            return self.begin(key, Stage::Leaving).map(Action::Leave);
        }
        if takes && let Some(key) = self.next_to_take() {
            self.to_take.remove(&key);
            return self.begin(key, Stage::Taking).map(Action::Take);
        }
        None
    }

    /// A shard is taken once its whole view is there.
    fn next_to_take(&self) -> Option<Key> {
        let waits = |key: &Key| self.midway && key.0 == i32::from(v1::WorkKind::QueryChannel);
        self.to_take.iter().copied().find(|key| !waits(key))
    }

    /// A shard that is being taken, with its view.
    pub(crate) fn shard(&mut self, key: Key, assignment: v1::Assignment) -> Shard {
        let view = self.views.watch(key);
        Shard { assignment, view }
    }

    fn begin(&mut self, key: Key, stage: Stage) -> Option<v1::Assignment> {
        let entry = self.entries.get_mut(&key)?;
        entry.stage = stage;
        Some(entry.told.clone())
    }

    /// A deed is done.
    pub(crate) fn done(&mut self, key: Key, done: ActionResult) {
        let Some(entry) = self.entries.get_mut(&key) else {
            return;
        };
        let is_gone = entry.wish == Wish::Gone;
        match done {
            ActionResult::Taken { generation } => {
                entry.stage = Stage::Held { generation };
                if entry.wish == Wish::Hold {
                    self.words.insert(key, Said::Held(generation));
                }
            }
            ActionResult::Interrupted => entry.stage = Stage::Part,
            // There is nobody to tell.
            ActionResult::Left | ActionResult::Built(_) | ActionResult::Failed(_) if is_gone => {
                entry.stage = Stage::Nothing
            }
            ActionResult::Left => entry.stage = Stage::Nothing,
            ActionResult::Built(built) => self.end(key, Said::Built(built)),
            ActionResult::Failed(why) => self.end(key, Said::Failed(why)),
        }
        self.settle(key);
    }

    /// The worker lost what it held; whether it did hold it.
    pub(crate) fn lost(&mut self, key: Key, why: String) -> bool {
        let holds = |entry: &Entry| matches!(entry.stage, Stage::Held { .. });
        let holds = self.entries.get(&key).is_some_and(holds);
        if holds {
            self.done(key, ActionResult::Failed(why));
        }
        holds
    }

    /// Whether [`Self::word`] has something.
    pub(crate) fn has_word(&self) -> bool {
        self.wants_drain()
            || self.to_see.is_some()
            || self.again
            || (self.sent.is_none() && !self.words.is_empty())
    }

    fn wants_drain(&self) -> bool {
        self.drain == Drain::Wanted && !self.draining
    }

    /// What is to be said now.
    pub(crate) fn word(&mut self) -> Option<Asked> {
        if self.wants_drain() {
            self.drain = Drain::Asked;
            return Some(Asked::Drain(v1::DrainWorker { draining: true }));
        }
        if let Some(view) = self.to_see.take() {
            return Some(Asked::Seen(v1::ViewSeen { view }));
        }
        if std::mem::take(&mut self.again) {
            return self.sent.clone().map(Asked::Report);
        }
        if self.sent.is_some() || self.words.is_empty() {
            return None;
        }
        let (mut reports, mut bytes) = (Vec::new(), 0);
        while reports.len() < REPORTS_PER_MESSAGE_MAX
            && bytes < REPORT_BYTES
            && let Some((key, said)) = self.words.pop_first()
        {
            let work = self.entries.get(&key).and_then(|entry| entry.told.work);
            let said = Some(said);
            let report = v1::WorkReport { work, said };
            bytes += report.encoded_len();
            reports.push(report);
        }
        self.last_number += 1;
        let number = self.last_number;
        let report = v1::ReportWork { number, reports };
        self.sent = Some(report.clone());
        Some(Asked::Report(report))
    }

    /// The cluster has what was said. A report that came too late needs no answer: how it stands with the work is told anyhow.
    pub(crate) fn answered(&mut self, reported: &v1::WorkReported) {
        if self
            .sent
            .as_ref()
            .is_none_or(|sent| sent.number != reported.number)
        {
            return;
        }
        let reports = self.sent.take().map(|sent| sent.reports).unwrap_or_default();
        for report in reports {
            let ends = !matches!(report.said, Some(Said::Held(_)));
            if let Some(key) = report.work.as_ref().map(key).filter(|_| ends) {
                self.entries.remove(&key);
            }
        }
    }
}

#[cfg(test)]
#[path = "tracker_tests.rs"]
mod tests;
