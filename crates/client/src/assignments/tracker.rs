//! The worker's side of `assignment.proto`, as a pure state machine: it tracks the desired and the actual
//! state of each assignment, and the reports to send. To *take* an assignment is to start serving it, for
//! example by loading a segment. The worker then *holds* it.
//!
//! Each assignment has one action at a time, and the cluster's latest instruction wins. An assignment that
//! this worker has released, finished or failed is not taken again until the cluster has acknowledged the
//! report. Unacknowledged reports are sent again on the next stream.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use quorate_api::v1;
use quorate_api::v1::attach_request::Kind as RequestKind;
use quorate_api::v1::work_report::Said as ReportedState;
use quorate_types::limits::REPORTS_PER_MESSAGE_MAX;

use super::key::{Key, key};
use super::view::{Shard, Views};

/// A report message is full at this size. One more assignment's report still fits within the request limit.
const REPORT_BATCH_BYTES: usize = 512 * 1024;

/// The next thing that a handler (the application's callback for an assignment) must do.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Action {
    /// Take this assignment, or update it in place to a new generation (version).
    Take(v1::Assignment),
    /// Stop taking this assignment; an [`Action::Release`] follows.
    Interrupt(Key),
    Release(v1::Assignment),
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ActionResult {
    Taken { generation: u32 },
    Built(v1::BuiltIndex),
    Failed(String),
    Interrupted,
    Released,
}

#[derive(Debug, Default)]
pub(crate) struct AssignmentTracker {
    revision: u64,
    draining: bool,
    entries: BTreeMap<Key, Entry>,
    /// While a full list of assignments is arriving: the keys that it has named so far.
    listed: Option<BTreeSet<Key>>,
    to_take: BTreeSet<Key>,
    to_release: BTreeSet<Key>,
    to_interrupt: BTreeSet<Key>,
    /// The latest report for each assignment that has not been sent yet.
    unsent: BTreeMap<Key, ReportedState>,
    /// The report message that awaits its acknowledgement.
    sent: Option<v1::ReportWork>,
    /// `sent` must be sent again, because the stream has changed.
    must_resend: bool,
    last_report_number: u64,
    drain: Drain,
    views: Views, // For each shard that this worker leads, the nodes that serve its segments.
    /// An update spans several messages, and only the last has a revision. Until it arrives, the shard views
    /// (where each segment of a shard is searched) are incomplete.
    is_mid_update: bool,
    /// The version of the shard views now in use, if this worker has not yet confirmed it to the cluster.
    view_to_confirm: Option<u64>,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Drain {
    #[default]
    NotWanted,
    Wanted,
    /// The drain request was sent on the current stream.
    Requested,
}

#[derive(Debug)]
struct Entry {
    desired: Desired,
    stage: Stage,
    /// The latest version from the cluster. A request to release the assignment does not replace it.
    assignment: v1::Assignment,
}

/// The state that the cluster wants an assignment to have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Desired {
    Hold,
    /// The cluster waits for a report that the assignment is released.
    Release,
    Gone, // The cluster has removed the assignment, and expects no report.
}

/// The state of an assignment on this worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Absent,
    /// A handler is taking it.
    Taking,
    /// Partly taken: its handler was interrupted.
    Partial,
    Held {
        generation: u32,
    },
    /// A handler is releasing it.
    Releasing,
    /// It has ended on this worker, and the cluster has not acknowledged that yet.
    Ended,
}

impl AssignmentTracker {
    pub(crate) fn is_draining(&self) -> bool {
        self.draining
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the held assignments. An index task counts as held while it runs.
    pub(crate) fn held(&self) -> Vec<v1::Assignment> {
        let is_task = |entry: &Entry| {
            let work = entry.assignment.work.as_ref();
            work.is_some_and(|work| work.kind() == v1::WorkKind::IndexTask)
        };
        let held = self.entries.values().filter(|entry| match entry.stage {
            Stage::Held { .. } => true,
            Stage::Taking => is_task(entry),
            _ => false,
        });
        held.map(|entry| entry.assignment.clone()).collect()
    }

    /// Returns the request with which a new session stream subscribes to assignments.
    pub(crate) fn subscription(&self) -> v1::TakeWork {
        let revision = self.revision;
        v1::TakeWork { revision }
    }

    pub(crate) fn on_attached(&mut self) {
        self.must_resend = self.sent.is_some();
        // An interrupted list starts again from the beginning.
        self.listed = None;
        self.views.discard_pending();
        self.view_to_confirm = None;
        if self.drain == Drain::Requested {
            self.drain = Drain::Wanted;
        }
    }

    pub(crate) fn drain(&mut self) {
        if self.drain == Drain::NotWanted {
            self.drain = Drain::Wanted;
        }
    }

    pub(crate) fn on_assignments(&mut self, update: v1::Assignments) {
        let starts_full_list = update.anew; // The full list replaces all known assignments.
        if starts_full_list {
            self.listed = Some(BTreeSet::new());
        }
        self.draining = update.draining;
        for assignment in update.assignments {
            let Some(key) = assignment.work.as_ref().map(key) else {
                continue;
            };
            if let Some(listed) = &mut self.listed {
                listed.insert(key);
            }
            self.on_assigned(key, assignment);
        }
        for work in &update.gone {
            self.on_gone(key(work));
        }
        self.views.add_pending(update.shards);
        self.is_mid_update = update.revision == 0;
        if update.revision != 0 {
            self.revision = update.revision;
            if let Some(listed) = self.listed.take() {
                let unlisted: Vec<_> = self
                    .entries
                    .keys()
                    .filter(|key| !listed.contains(key))
                    .copied()
                    .collect();
                unlisted.into_iter().for_each(|key| self.on_gone(key));
            }
            self.views.publish(|key| self.entries.contains_key(key));
            if update.view != 0 {
                self.view_to_confirm = Some(update.view);
            }
        }
    }

    fn on_assigned(&mut self, key: Key, assignment: v1::Assignment) {
        let desired = if assignment.release {
            Desired::Release
        } else {
            Desired::Hold
        };
        match self.entries.get_mut(&key) {
            Some(entry) if entry.stage == Stage::Ended => return,
            Some(entry) => {
                entry.desired = desired;
                if !assignment.release {
                    entry.assignment = assignment;
                }
            }
            None => {
                let stage = Stage::Absent;
                self.entries.insert(
                    key,
                    Entry {
                        desired,
                        stage,
                        assignment,
                    },
                );
            }
        }
        self.reconcile(key);
    }

    fn on_gone(&mut self, key: Key) {
        if let Some(entry) = self
            .entries
            .get_mut(&key)
            .filter(|entry| entry.stage != Stage::Ended)
        {
            entry.desired = Desired::Gone;
            self.unsent.remove(&key);
            self.reconcile(key);
        }
    }

    /// Recomputes the pending action of an assignment after a change.
    fn reconcile(&mut self, key: Key) {
        for pending in [&mut self.to_take, &mut self.to_release, &mut self.to_interrupt] {
            pending.remove(&key);
        }
        let Some(entry) = self.entries.get_mut(&key) else {
            return;
        };
        match (entry.desired, entry.stage) {
            (_, Stage::Ended | Stage::Releasing) => {}
            (Desired::Hold, Stage::Taking) => {}
            (Desired::Hold, Stage::Held { generation }) if generation == entry.assignment.generation => {}
            (Desired::Hold, Stage::Absent | Stage::Partial | Stage::Held { .. }) => {
                self.to_take.insert(key);
            }
            (_, Stage::Taking) => {
                self.to_interrupt.insert(key);
            }
            (_, Stage::Partial | Stage::Held { .. }) => {
                self.to_release.insert(key);
            }
            (Desired::Release, Stage::Absent) => self.end(key, ReportedState::Released(v1::WorkReleased {})),
            (Desired::Gone, Stage::Absent) => {
                self.entries.remove(&key);
            }
        }
    }

    fn end(&mut self, key: Key, state: ReportedState) {
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.stage = Stage::Ended;
            self.unsent.insert(key, state);
        }
    }

    /// Returns the next action. `may_take` and `may_release` say whether a handler of that kind may start.
    pub(crate) fn next_action(&mut self, may_take: bool, may_release: bool) -> Option<Action> {
        if let Some(key) = self.to_interrupt.pop_first() {
            return Some(Action::Interrupt(key));
        }
        if may_release && let Some(key) = self.to_release.pop_first() {
            return self.begin(key, Stage::Releasing).map(Action::Release);
        }
        if may_take && let Some(key) = self.next_to_take() {
            self.to_take.remove(&key);
            return self.begin(key, Stage::Taking).map(Action::Take);
        }
        None
    }

    /// A shard is taken only once its view is complete.
    fn next_to_take(&self) -> Option<Key> {
        let waits = |key: &Key| self.is_mid_update && key.0 == i32::from(v1::WorkKind::QueryChannel);
        self.to_take.iter().copied().find(|key| !waits(key))
    }

    /// Returns the handle of a shard that is being taken, with its view.
    pub(crate) fn shard(&mut self, key: Key, assignment: v1::Assignment) -> Shard {
        let view = self.views.watch(key);
        Shard { assignment, view }
    }

    fn begin(&mut self, key: Key, stage: Stage) -> Option<v1::Assignment> {
        let entry = self.entries.get_mut(&key)?;
        entry.stage = stage;
        Some(entry.assignment.clone())
    }

    pub(crate) fn on_result(&mut self, key: Key, result: ActionResult) {
        let Some(entry) = self.entries.get_mut(&key) else {
            return;
        };
        let is_gone = entry.desired == Desired::Gone;
        match result {
            ActionResult::Taken { generation } => {
                entry.stage = Stage::Held { generation };
                if entry.desired == Desired::Hold {
                    self.unsent.insert(key, ReportedState::Held(generation));
                }
            }
            ActionResult::Interrupted => entry.stage = Stage::Partial,
            // The assignment is gone from the cluster, so there is nothing to report.
            ActionResult::Released | ActionResult::Built(_) | ActionResult::Failed(_) if is_gone => {
                entry.stage = Stage::Absent
            }
            ActionResult::Released => entry.stage = Stage::Absent,
            ActionResult::Built(built) => self.end(key, ReportedState::Built(built)),
            ActionResult::Failed(why) => self.end(key, ReportedState::Failed(why)),
        }
        self.reconcile(key);
    }

    /// Records that the worker lost an assignment. Returns whether the assignment was held.
    pub(crate) fn lost(&mut self, key: Key, why: String) -> bool {
        let holds = |entry: &Entry| matches!(entry.stage, Stage::Held { .. });
        let holds = self.entries.get(&key).is_some_and(holds);
        if holds {
            self.on_result(key, ActionResult::Failed(why));
        }
        holds
    }

    /// Whether [`Self::next_request`] would return a request.
    pub(crate) fn has_request(&self) -> bool {
        self.wants_drain()
            || self.view_to_confirm.is_some()
            || self.must_resend
            || (self.sent.is_none() && !self.unsent.is_empty())
    }

    fn wants_drain(&self) -> bool {
        self.drain == Drain::Wanted && !self.draining
    }

    pub(crate) fn next_request(&mut self) -> Option<RequestKind> {
        if self.wants_drain() {
            self.drain = Drain::Requested;
            return Some(RequestKind::Drain(v1::DrainWorker { draining: true }));
        }
        if let Some(view) = self.view_to_confirm.take() {
            return Some(RequestKind::Seen(v1::ViewSeen { view }));
        }
        if std::mem::take(&mut self.must_resend) {
            return self.sent.clone().map(RequestKind::Report);
        }
        if self.sent.is_some() || self.unsent.is_empty() {
            return None;
        }
        let (mut reports, mut bytes) = (Vec::new(), 0);
        while reports.len() < REPORTS_PER_MESSAGE_MAX
            && bytes < REPORT_BATCH_BYTES
            && let Some((key, state)) = self.unsent.pop_first()
        {
            let work = self.entries.get(&key).and_then(|entry| entry.assignment.work);
            let said = Some(state); // `said` is the proto field for the reported state.
            let report = v1::WorkReport { work, said };
            bytes += report.encoded_len();
            reports.push(report);
        }
        self.last_report_number += 1;
        let number = self.last_report_number;
        let report = v1::ReportWork { number, reports };
        self.sent = Some(report.clone());
        Some(RequestKind::Report(report))
    }

    /// Records that the cluster has acknowledged a report. `reported.stale`, the reports that it rejected as
    /// outdated, needs no handling, because the cluster sends the current state of those assignments anyway.
    pub(crate) fn on_reported(&mut self, reported: &v1::WorkReported) {
        if self
            .sent
            .as_ref()
            .is_none_or(|sent| sent.number != reported.number)
        {
            return;
        }
        let reports = self.sent.take().map(|sent| sent.reports).unwrap_or_default();
        for report in reports {
            let ends = !matches!(report.said, Some(ReportedState::Held(_)));
            if let Some(key) = report.work.as_ref().map(key).filter(|_| ends) {
                self.entries.remove(&key);
            }
        }
    }
}

#[cfg(test)]
#[path = "tracker_tests.rs"]
mod tests;
