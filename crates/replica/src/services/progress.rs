//! Passes the progress reports of workers to the planner.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_coordinator::{WorkItemId, WorkerId};

/// The assignments that have advanced since the planner's last run. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct ProgressReports(Arc<Mutex<BTreeSet<(WorkerId, WorkItemId)>>>);

impl ProgressReports {
    pub(crate) fn add(&self, worker: WorkerId, items: impl IntoIterator<Item = WorkItemId>) {
        let mut reports = self.0.lock();
        reports.extend(items.into_iter().map(|work| (worker, work)));
    }

    pub(crate) fn take(&self) -> BTreeSet<(WorkerId, WorkItemId)> {
        std::mem::take(&mut self.0.lock())
    }
}
