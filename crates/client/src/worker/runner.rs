//! Runs a worker's handlers, with bounded concurrency.
//!
//! A "take" handler starts serving an assignment, and a "release" handler stops serving it.
//! A handler's error or panic is reported as a failed assignment. All handlers stop when the session ends.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use prost::Message;
use quorate_api::v1;
use quorate_types::limits::REPORTS_PER_MESSAGE_MAX;
use tokio::sync::watch;
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};

use super::deadline::{self, Deadline};
use super::handlers::{Fence, Handlers, Taken};
use super::progress::ProgressTracker;
use super::state::WorkerState;
use crate::assignments::{Action, ActionResult, Shard, SharedAssignments, WorkKey, work_key};
use crate::session::SessionState;
use crate::workers::Workers;

/// The largest index result that fits into a report message.
const INDEX_RESULT_BYTES_MAX: usize = 512 * 1024;

pub(super) struct HandlerRunner {
    pub(super) assignments: Arc<SharedAssignments>,
    pub(super) handlers: Arc<Handlers>,
    /// The session id and epoch, which the handlers attach to their writes.
    pub(super) fence: Fence,
    pub(super) session: watch::Receiver<SessionState>,
    pub(super) state_sender: watch::Sender<WorkerState>,
    pub(super) progress: Arc<ProgressTracker<v1::Work>>,
    /// How many handlers of each kind, taking and releasing, may run at once.
    pub(super) concurrency: usize,
    pub(super) deadline: Option<Deadline>,
}

#[derive(Default)]
struct RunningHandlers {
    running: JoinSet<ActionResult>,
    takes: BTreeMap<WorkKey, AbortHandle>,
    keys: BTreeMap<Id, WorkKey>,
}

impl RunningHandlers {
    fn release_count(&self) -> usize {
        self.keys.len() - self.takes.len()
    }

    fn on_exit(&mut self, ended: Result<(Id, ActionResult), JoinError>) -> Option<(WorkKey, ActionResult)> {
        let (id, result) = match ended {
            Ok(ended) => ended,
            Err(error) if error.is_cancelled() => (error.id(), ActionResult::Interrupted),
            Err(error) => (
                error.id(),
                ActionResult::Failed("the handler panicked".to_owned()),
            ),
        };
        let key = self.keys.remove(&id)?;
        let was_take = self.takes.remove(&key).is_some();
        // The assignment counts as released even if `on_revoke` panicked.
        let result = if was_take { result } else { ActionResult::Released };
        Some((key, result))
    }
}

impl HandlerRunner {
    /// Runs until the session is over.
    pub(super) async fn run(mut self, service: Workers) {
        let mut reporting = Box::pin(report_progress(service, self.fence, Arc::clone(&self.progress)));
        let mut active = RunningHandlers::default();
        let (mut draining, mut changed) = (false, false);
        loop {
            let state = *self.session.borrow_and_update();
            let state = WorkerState::new(state, draining);
            // Notify subscribers even if the session was disconnected too briefly for this loop to see.
            let changed_meanwhile = std::mem::take(&mut changed);
            self.state_sender
                .send_if_modified(|known| std::mem::replace(known, state) != state || changed_meanwhile);
            if state.is_over() {
                break;
            }
            let (may_take, may_release) = (
                active.takes.len() < self.concurrency,
                active.release_count() < self.concurrency,
            );
            tokio::select! {
                biased;
                notified = self.session.changed() => match notified {
                    Ok(()) => changed = true,
                    Err(_) => break,
                },
                has_passed = deadline::crossed(self.deadline.as_mut()) => self.assignments.set_suspended(has_passed),
                never = &mut reporting => match never {},
                Some(ended) = active.running.join_next_with_id() => {
                    if let Some((key, result)) = active.on_exit(ended) {
                        self.assignments.on_result(key, result);
                    }
                }
                action = self.assignments.next_action(may_take, may_release) => self.begin(&mut active, action),
                is_draining = self.assignments.draining_changed(draining) => draining = is_draining,
            }
        }
        drop(reporting);
        active.running.shutdown().await;
        // However its session has ended, the work of a worker that keeps a deadline moves after the TTL.
        if self.deadline.is_some() {
            let left: Vec<_> = self
                .assignments
                .inspect(|tracker| tracker.unreleased().cloned().collect());
            for assignment in left {
                self.begin(&mut active, Action::Release(assignment));
            }
        }
        if *self.state_sender.borrow() == WorkerState::Fenced {
            (self.handlers.on_fenced)().await;
        }
        while active.running.join_next().await.is_some() {}
    }

    fn begin(&self, active: &mut RunningHandlers, action: Action) {
        let (assignment, is_take) = match action {
            Action::Interrupt(key) => {
                if let Some(take) = active.takes.get(&key) {
                    take.abort();
                }
                return;
            }
            Action::Take(assignment) => (assignment, true),
            Action::Release(assignment) => (assignment, false),
        };
        let Some(work) = assignment.work else {
            return;
        };
        let key = work_key(&work);
        let handlers = Arc::clone(&self.handlers);
        let fence = self.fence;
        let uses_on_lead = handlers.on_lead.is_some() && key.0 == i32::from(v1::WorkKind::QueryChannel);
        let handle = if is_take && uses_on_lead {
            let shard = self.assignments.shard_handle(key, assignment);
            active
                .running
                .spawn(self.progress.track(work, run_on_lead(handlers, shard, fence)))
        } else if is_take {
            active.running.spawn(
                self.progress
                    .track(work, run_on_assign(handlers, assignment, fence)),
            )
        } else {
            active.running.spawn(self.progress.track(work, async move {
                (handlers.on_revoke)(assignment).await;
                ActionResult::Released
            }))
        };
        active.keys.insert(handle.id(), key);
        if is_take {
            active.takes.insert(key, handle);
        }
    }
}

async fn report_progress(
    service: Workers,
    fence: Fence,
    progress: Arc<ProgressTracker<v1::Work>>,
) -> Infallible {
    loop {
        for advanced in progress.next_batch().await.chunks(REPORTS_PER_MESSAGE_MAX) {
            let request = v1::ReportProgressRequest {
                session_id: fence.session_id,
                epoch: fence.epoch.0,
                advanced: advanced.to_vec(),
            };
            // The next report replaces a lost one.
            let _ = service.report_progress(request).await;
        }
    }
}

/// Runs the handler of a query channel assignment, which makes this worker the leader of the shard.
async fn run_on_lead(handlers: Arc<Handlers>, shard: Shard, fence: Fence) -> ActionResult {
    let generation = shard.assignment().generation;
    let Some(on_lead) = &handlers.on_lead else {
        return ActionResult::Failed("this worker has no `on_lead` handler".to_owned());
    };
    match on_lead(shard, fence).await {
        Ok(()) => ActionResult::Taken { generation },
        Err(error) => ActionResult::Failed(error.to_string()),
    }
}

async fn run_on_assign(handlers: Arc<Handlers>, assignment: v1::Assignment, fence: Fence) -> ActionResult {
    let generation = assignment.generation;
    match (handlers.on_assign)(assignment, fence).await {
        Ok(Taken::Held) => ActionResult::Taken { generation },
        Ok(Taken::Built(built)) if built.encoded_len() > INDEX_RESULT_BYTES_MAX => {
            ActionResult::Failed("the index has too many files to report".to_owned())
        }
        Ok(Taken::Built(built)) => ActionResult::Built(built),
        Err(error) => ActionResult::Failed(error.to_string()),
    }
}
