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

use super::key::{WorkKey, work_key};
use super::view::{SegmentMaps, Shard};

/// A report message is full at this size. One more assignment's report still fits within the request limit.
const REPORT_BATCH_BYTES: usize = 512 * 1024;

/// The next thing that the application's handlers must do with an assignment.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Action {
    /// Take this assignment, or update it in place to a newer version.
    Take(v1::Assignment),
    /// Stop taking this assignment; an [`Action::Release`] follows.
    Interrupt(WorkKey),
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
    /// A worker that keeps a deadline serves nothing while its session may be about to expire, or is being closed.
    is_suspended: bool,
    is_closing: bool,
    entries: BTreeMap<WorkKey, Entry>,
    /// While a full list of assignments is arriving: the keys that it has named so far.
    listed: Option<BTreeSet<WorkKey>>,
    to_take: BTreeSet<WorkKey>,
    to_release: BTreeSet<WorkKey>,
    to_interrupt: BTreeSet<WorkKey>,
    unsent_reports: BTreeMap<WorkKey, ReportedState>,
    unacked_report: Option<v1::ReportWork>,
    /// `unacked_report` must be sent again, because the stream has changed.
    must_resend: bool,
    last_report_number: u64,
    drain: Drain,
    segment_maps: SegmentMaps, // For each shard that this worker leads, the nodes that serve its segments.
    /// An update spans several messages, and only the last has a revision. Until it arrives, the segment
    /// maps are incomplete.
    is_mid_update: bool,
    map_version_to_confirm: Option<u64>,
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
    desired: DesiredState,
    stage: LocalState,
    /// The latest version from the cluster. A request to release the assignment does not replace it.
    assignment: v1::Assignment,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DesiredState {
    Hold,
    /// The cluster waits for a report that the assignment is released.
    Release,
    Removed, // The cluster has removed the assignment, and expects no report.
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LocalState {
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
            LocalState::Held { .. } => true,
            LocalState::Taking => is_task(entry),
            _ => false,
        });
        held.map(|entry| entry.assignment.clone()).collect()
    }

    pub(crate) fn subscribe_request(&self) -> v1::TakeWork {
        let revision = self.revision;
        v1::TakeWork { revision }
    }

    pub(crate) fn on_attached(&mut self) {
        self.must_resend = self.unacked_report.is_some();
        // An interrupted list starts again from the beginning.
        self.listed = None;
        self.segment_maps.discard_pending();
        self.map_version_to_confirm = None;
        if self.drain == Drain::Requested {
            self.drain = Drain::Wanted;
        }
    }

    pub(crate) fn drain(&mut self) {
        if self.drain == Drain::NotWanted {
            self.drain = Drain::Wanted;
        }
    }

    /// Releases all assignments without a report, or takes them again.
    pub(crate) fn set_suspended(&mut self, is_suspended: bool) {
        self.is_suspended = is_suspended || self.is_closing;
        for key in self.entries.keys().copied().collect::<Vec<_>>() {
            self.reconcile(key);
        }
    }

    pub(crate) fn suspend_for_good(&mut self) {
        self.is_closing = true;
        self.set_suspended(true);
    }

    /// The assignments that are being taken, held or released.
    pub(crate) fn unreleased(&self) -> impl Iterator<Item = &v1::Assignment> {
        self.entries
            .values()
            .filter(|entry| !matches!(entry.stage, LocalState::Absent | LocalState::Ended))
            .map(|entry| &entry.assignment)
    }

    pub(crate) fn on_assignments(&mut self, update: v1::Assignments) {
        let starts_full_list = update.anew; // The full list replaces all known assignments.
        if starts_full_list {
            self.listed = Some(BTreeSet::new());
        }
        self.draining = update.draining;
        for assignment in update.assignments {
            let Some(key) = assignment.work.as_ref().map(work_key) else {
                continue;
            };
            if let Some(listed) = &mut self.listed {
                listed.insert(key);
            }
            self.on_assigned(key, assignment);
        }
        for work in &update.gone {
            self.on_removed(work_key(work));
        }
        self.segment_maps.add_pending(update.shards);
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
                unlisted.into_iter().for_each(|key| self.on_removed(key));
            }
            self.segment_maps.publish(|key| self.entries.contains_key(key));
            if update.view != 0 {
                self.map_version_to_confirm = Some(update.view);
            }
        }
    }

    fn on_assigned(&mut self, key: WorkKey, assignment: v1::Assignment) {
        let desired = if assignment.release {
            DesiredState::Release
        } else {
            DesiredState::Hold
        };
        match self.entries.get_mut(&key) {
            Some(entry) if entry.stage == LocalState::Ended => return,
            Some(entry) => {
                entry.desired = desired;
                if !assignment.release {
                    entry.assignment = assignment;
                }
            }
            None => {
                let stage = LocalState::Absent;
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

    fn on_removed(&mut self, key: WorkKey) {
        if let Some(entry) = self
            .entries
            .get_mut(&key)
            .filter(|entry| entry.stage != LocalState::Ended)
        {
            entry.desired = DesiredState::Removed;
            self.unsent_reports.remove(&key);
            self.reconcile(key);
        }
    }

    /// Recomputes the pending action of an assignment after a change.
    fn reconcile(&mut self, key: WorkKey) {
        for pending in [&mut self.to_take, &mut self.to_release, &mut self.to_interrupt] {
            pending.remove(&key);
        }
        let Some(entry) = self.entries.get_mut(&key) else {
            return;
        };
        match (entry.desired, entry.stage) {
            (_, LocalState::Ended | LocalState::Releasing) => {}
            (DesiredState::Hold, LocalState::Absent) if self.is_suspended => {}
            (DesiredState::Hold, LocalState::Taking) if !self.is_suspended => {}
            (DesiredState::Hold, LocalState::Held { generation })
                if generation == entry.assignment.generation && !self.is_suspended => {}
            (DesiredState::Hold, LocalState::Absent) => {
                self.to_take.insert(key);
            }
            (DesiredState::Hold, LocalState::Partial | LocalState::Held { .. }) if !self.is_suspended => {
                self.to_take.insert(key);
            }
            (_, LocalState::Taking) => {
                self.to_interrupt.insert(key);
            }
            (_, LocalState::Partial | LocalState::Held { .. }) => {
                self.to_release.insert(key);
            }
            (DesiredState::Release, LocalState::Absent) => {
                self.end_and_report(key, ReportedState::Released(v1::WorkReleased {}))
            }
            (DesiredState::Removed, LocalState::Absent) => {
                self.entries.remove(&key);
            }
        }
    }

    fn end_and_report(&mut self, key: WorkKey, state: ReportedState) {
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.stage = LocalState::Ended;
            self.unsent_reports.insert(key, state);
        }
    }

    /// Returns the next action. `may_take` and `may_release` say whether a handler of that kind may start.
    pub(crate) fn next_action(&mut self, may_take: bool, may_release: bool) -> Option<Action> {
        if let Some(key) = self.to_interrupt.pop_first() {
            return Some(Action::Interrupt(key));
        }
        if (may_release || self.is_suspended)
            && let Some(key) = self.to_release.pop_first()
        {
            return self.begin(key, LocalState::Releasing).map(Action::Release);
        }
        if may_take && let Some(key) = self.next_to_take() {
            self.to_take.remove(&key);
            return self.begin(key, LocalState::Taking).map(Action::Take);
        }
        None
    }

    /// A shard is taken only once its segment map is complete.
    fn next_to_take(&self) -> Option<WorkKey> {
        let waits = |key: &WorkKey| self.is_mid_update && key.0 == i32::from(v1::WorkKind::QueryChannel);
        self.to_take.iter().copied().find(|key| !waits(key))
    }

    /// Returns the handle of a shard that is being taken, with its segment map.
    pub(crate) fn shard_handle(&mut self, key: WorkKey, assignment: v1::Assignment) -> Shard {
        let view = self.segment_maps.watch(key);
        Shard { assignment, view }
    }

    fn begin(&mut self, key: WorkKey, stage: LocalState) -> Option<v1::Assignment> {
        let entry = self.entries.get_mut(&key)?;
        entry.stage = stage;
        Some(entry.assignment.clone())
    }

    pub(crate) fn on_result(&mut self, key: WorkKey, result: ActionResult) {
        let Some(entry) = self.entries.get_mut(&key) else {
            return;
        };
        let is_removed = entry.desired == DesiredState::Removed;
        match result {
            ActionResult::Taken { generation } => {
                entry.stage = LocalState::Held { generation };
                if entry.desired == DesiredState::Hold {
                    self.unsent_reports.insert(key, ReportedState::Held(generation));
                }
            }
            ActionResult::Interrupted => entry.stage = LocalState::Partial,
            // The assignment was removed by the cluster, so there is nothing to report.
            ActionResult::Released | ActionResult::Built(_) | ActionResult::Failed(_) if is_removed => {
                entry.stage = LocalState::Absent
            }
            ActionResult::Released => entry.stage = LocalState::Absent,
            ActionResult::Built(built) => self.end_and_report(key, ReportedState::Built(built)),
            ActionResult::Failed(why) => self.end_and_report(key, ReportedState::Failed(why)),
        }
        self.reconcile(key);
    }

    /// Records that the worker lost an assignment. Returns whether the assignment was held.
    pub(crate) fn on_lost(&mut self, key: WorkKey, why: String) -> bool {
        let holds = |entry: &Entry| matches!(entry.stage, LocalState::Held { .. });
        let holds = self.entries.get(&key).is_some_and(holds);
        if holds {
            self.on_result(key, ActionResult::Failed(why));
        }
        holds
    }

    /// Whether [`Self::next_request`] would return a request.
    pub(crate) fn has_request(&self) -> bool {
        self.wants_drain()
            || self.map_version_to_confirm.is_some()
            || self.must_resend
            || (self.unacked_report.is_none() && !self.unsent_reports.is_empty())
    }

    fn wants_drain(&self) -> bool {
        self.drain == Drain::Wanted && !self.draining
    }

    pub(crate) fn next_request(&mut self) -> Option<RequestKind> {
        if self.wants_drain() {
            self.drain = Drain::Requested;
            return Some(RequestKind::Drain(v1::DrainWorker { draining: true }));
        }
        if let Some(view) = self.map_version_to_confirm.take() {
            return Some(RequestKind::Seen(v1::ViewSeen { view }));
        }
        if std::mem::take(&mut self.must_resend) {
            return self.unacked_report.clone().map(RequestKind::Report);
        }
        if self.unacked_report.is_some() || self.unsent_reports.is_empty() {
            return None;
        }
        let (mut reports, mut bytes) = (Vec::new(), 0);
        while reports.len() < REPORTS_PER_MESSAGE_MAX
            && bytes < REPORT_BATCH_BYTES
            && let Some((key, state)) = self.unsent_reports.pop_first()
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
        self.unacked_report = Some(report.clone());
        Some(RequestKind::Report(report))
    }

    /// Records that the cluster has acknowledged a report. `reported.stale`, the reports that it rejected as
    /// outdated, needs no handling, because the cluster sends the current state of those assignments anyway.
    pub(crate) fn on_reported(&mut self, reported: &v1::WorkReported) {
        if self
            .unacked_report
            .as_ref()
            .is_none_or(|report| report.number != reported.number)
        {
            return;
        }
        let reports = self
            .unacked_report
            .take()
            .map(|report| report.reports)
            .unwrap_or_default();
        for report in reports {
            let ends = !matches!(report.said, Some(ReportedState::Held(_)));
            if let Some(key) = report.work.as_ref().map(work_key).filter(|_| ends) {
                self.entries.remove(&key);
            }
        }
    }
}

#[cfg(test)]
#[path = "tracker_tests.rs"]
mod tests;
