//! Applies the reports of workers on their assignments (channels, segments and index builds).
//!
//! A report counts only if its session and epoch are live, and the worker still has the assignment. A stale
//! report changes nothing, and is listed in the reply. Reports are idempotent.

use quorate_types::Epoch;
use quorate_types::limits::{FAILURE_REASON_BYTES_MAX, INDEX_FAILURES_MAX};

use super::health;
use crate::object_id::{LeaseId, WorkerId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::session::Session;
use crate::txn::Txn;
use crate::vector::index::build;
use crate::vector::query::handoff;
use crate::work::command::{WorkReply, WorkReport, WorkStatus};
use crate::work::failure::Fault;
use crate::work::item::WorkItemId;
use crate::work::row::{ASSIGNMENTS_WITH_TOKENS, WORK_ITEMS, WithToken};
use crate::work::state::WorkState;
use crate::{session, work};

pub(crate) fn report(
    txn: &mut Txn<'_>,
    session: LeaseId,
    epoch: Epoch,
    reports: &[WorkReport],
) -> Result<WorkReply, Rejection> {
    let session = Session {
        epoch,
        ..session::require_live(txn, session, epoch)?
    };
    let is_applied = |report: &WorkReport| apply_report(txn, &session, report).is_some();
    let mut applied = Vec::with_capacity(reports.len());
    applied.extend(reports.iter().map(is_applied));
    let stale = (0u32..)
        .zip(applied)
        .filter(|(_, applied)| !applied)
        .map(|(at, _)| at);
    Ok(WorkReply::Reported {
        stale: stale.collect(),
    })
}

/// Applies one report. Returns `None` if it is stale. `Held` confirms that the worker serves the item, or,
/// for a task that runs to completion (`kind().is_task()`: an index build), only that it has started.
pub(super) fn apply_report(txn: &mut Txn<'_>, session: &Session, report: &WorkReport) -> Option<()> {
    let (work, worker, epoch, now) = (report.work, session.work_as?, session.epoch, txn.log_time);
    let WithToken(mut assignment, token) = ASSIGNMENTS_WITH_TOKENS.get(txn, (worker, work))?;
    let before = WORK_ITEMS.get(txn, work)?;
    let mut after = before.clone();
    match &report.status {
        WorkStatus::Held { generation } => {
            let old = assignment;
            if old.held_epoch != epoch && health::is_enabled(txn) {
                assignment.ready_at = now;
            }
            (assignment.held_epoch, assignment.held_generation) = (epoch, *generation);
            ASSIGNMENTS_WITH_TOKENS.put(txn, (worker, work), &WithToken(assignment, token));
            if assignment != old && !work.kind().is_task() {
                let change = i64::from(assignment.is_pending(epoch)) - i64::from(old.is_pending(epoch));
                health::record_success(txn, session, work, &before, change);
            }
            if !assignment.is_held(epoch) || assignment.release {
                return Some(());
            }
            if work.kind().is_task() {
                return Some(());
            }
            // If the item was moving to this worker, the worker now becomes its holder.
            after.record_held(work.kind().is_exclusive(), worker);
            health::await_proof(txn, &mut after);
        }
        WorkStatus::Released => {
            work::worker::update_progress(txn, worker, |progress| {
                // A worker whose loads hang can still release, so a release must not hide them.
                let is_outcome =
                    assignment.is_served(epoch) && (work.kind().is_exclusive() || progress.pending == 1);
                if is_outcome || before.revoked {
                    progress.advanced_at = now;
                }
            });
            after.unassign(worker, now);
        }
        WorkStatus::Failed { why } => {
            fail(txn, worker, work, &before, why);
            return Some(());
        }
        WorkStatus::Built(_) if !work.kind().is_task() => return None,
        WorkStatus::Built(built) if !build::is_within_limits(built) => {
            let why = "the worker named too many files, or names that are too long";
            fail(txn, worker, work, &before, why);
            return Some(());
        }
        WorkStatus::Built(built) => {
            health::record_success(txn, session, work, &before, 0);
            let recorded = build::record_built(txn, work, built);
            // The task ends even if its result is no longer needed.
            work::update::delete_finished(txn, work);
            return recorded;
        }
    }
    work::update::put(txn, work, Some(&before), after);
    if matches!(report.status, WorkStatus::Held { .. }) {
        // A loaded compaction output may now replace its input segments in searches.
        handoff::on_loaded(txn, work);
    }
    Some(())
}

/// Records a failure, which starts a backoff. Below level 11, too many make it abandon an index task.
pub(crate) fn fail(txn: &mut Txn<'_>, worker: WorkerId, work: WorkItemId, before: &WorkState, why: &str) {
    let why = &why[..why.floor_char_boundary(FAILURE_REASON_BYTES_MAX)];
    let mut after = before.clone();
    if let Some(progress) = work::worker::get(txn, worker).and_then(|worker| worker.progress)
        && let Some(session) = &work::worker::session(txn, worker)
    {
        let now = txn.log_time;
        // Work that is being dropped can fail on any worker, and a revoked item has failed already.
        if !before.retired && !before.revoked {
            health::record_failure(txn, (session, progress), (Fault::Failed, why), work, &mut after);
        }
        work::worker::update_progress(txn, worker, |progress| progress.advanced_at = now);
        after.unassign(worker, now);
        work::update::put(txn, work, Some(before), after);
        return;
    }
    after.record_failure(worker, why, txn.log_time);
    let should_abandon = work.kind().is_task() && after.failures >= INDEX_FAILURES_MAX;
    if should_abandon && build::abandon(txn, work, why).is_some() {
        work::update::delete_finished(txn, work);
    } else {
        work::update::put(txn, work, Some(before), after);
    }
}
