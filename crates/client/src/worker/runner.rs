//! Runs a worker's handlers, with bounded concurrency.
//!
//! A handler's error or panic is reported as a failed assignment. All handlers stop when the session ends.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost::Message;
use quorate_api::v1;
use tokio::sync::watch;
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};

use super::handlers::{Fence, Handlers, Taken};
use super::state::WorkerState;
use crate::assignments::{Action, ActionResult, Key, Shard, SharedAssignments, key};
use crate::session::SessionState;

/// What is told of one index has room in a message.
const BUILT_BYTES_MAX: usize = 512 * 1024;

/// The task that turns assignment changes into handler calls.
pub(super) struct HandlerRunner {
    pub(super) assignments: Arc<SharedAssignments>,
    pub(super) handlers: Arc<Handlers>,
    pub(super) fence: Fence,
    pub(super) session: watch::Receiver<SessionState>,
    pub(super) states: watch::Sender<WorkerState>,
    /// Handlers of each sort at once.
    pub(super) concurrency: usize,
}

/// Handlers that run.
#[derive(Default)]
struct RunningHandlers {
    running: JoinSet<ActionResult>,
    takes: BTreeMap<Key, AbortHandle>,
    works: BTreeMap<Id, Key>,
}

impl RunningHandlers {
    fn leaves(&self) -> usize {
        self.works.len() - self.takes.len()
    }

    fn ended(&mut self, ended: Result<(Id, ActionResult), JoinError>) -> Option<(Key, ActionResult)> {
        let (id, done) = match ended {
            Ok(ended) => ended,
            Err(error) if error.is_cancelled() => (error.id(), ActionResult::Interrupted),
            Err(error) => (
                error.id(),
                ActionResult::Failed("the handler panicked".to_owned()),
            ),
        };
        let key = self.works.remove(&id)?;
        let took = self.takes.remove(&key).is_some();
        // Whoever panics while it lets go has let go.
        let done = if took { done } else { ActionResult::Left };
        Some((key, done))
    }
}

impl HandlerRunner {
    /// Runs until the session is over.
    pub(super) async fn run(mut self) {
        let mut active = RunningHandlers::default();
        let (mut draining, mut changed) = (false, false);
        loop {
            let state = *self.session.borrow_and_update();
            let state = WorkerState::of(state, draining);
            // Whoever was in jeopardy for less than a moment is told as well.
            let changed_meanwhile = std::mem::take(&mut changed);
            self.states
                .send_if_modified(|known| std::mem::replace(known, state) != state || changed_meanwhile);
            if state.is_over() {
                break;
            }
            let (takes, leaves) = (
                active.takes.len() < self.concurrency,
                active.leaves() < self.concurrency,
            );
            tokio::select! {
                biased;
                news = self.session.changed() => match news {
                    Ok(()) => changed = true,
                    Err(_) => break,
                },
                Some(ended) = active.running.join_next_with_id() => {
                    if let Some((key, done)) = active.ended(ended) {
                        self.assignments.done(key, done);
                    }
                }
                action = self.assignments.action(takes, leaves) => self.begin(&mut active, action),
                now = self.assignments.draining(draining) => draining = now,
            }
        }
        active.running.shutdown().await;
        if *self.states.borrow() == WorkerState::Fenced {
            (self.handlers.on_fenced)().await;
        }
    }

    fn begin(&self, active: &mut RunningHandlers, action: Action) {
        let (told, takes) = match action {
            Action::Interrupt(key) => {
                if let Some(take) = active.takes.get(&key) {
                    take.abort();
                }
                return;
            }
            Action::Take(told) => (told, true),
            Action::Leave(told) => (told, false),
        };
        let Some(key) = told.work.as_ref().map(key) else {
            return;
        };
        let handlers = Arc::clone(&self.handlers);
        let fence = self.fence;
        let is_led = handlers.on_lead.is_some() && key.0 == i32::from(v1::WorkKind::QueryChannel);
        let handle = if takes && is_led {
            let shard = self.assignments.shard(key, told);
            active.running.spawn(lead(handlers, shard, fence))
        } else if takes {
            active.running.spawn(take(handlers, told, fence))
        } else {
            active.running.spawn(async move {
                (handlers.on_revoke)(told).await;
                ActionResult::Left
            })
        };
        active.works.insert(handle.id(), key);
        if takes {
            active.takes.insert(key, handle);
        }
    }
}

async fn lead(handlers: Arc<Handlers>, shard: Shard, fence: Fence) -> ActionResult {
    let generation = shard.assignment().generation;
    let Some(on_lead) = &handlers.on_lead else {
        return ActionResult::Failed("this worker has no `on_lead` handler".to_owned());
    };
    match on_lead(shard, fence).await {
        Ok(()) => ActionResult::Taken { generation },
        Err(error) => ActionResult::Failed(error.to_string()),
    }
}

async fn take(handlers: Arc<Handlers>, told: v1::Assignment, fence: Fence) -> ActionResult {
    let generation = told.generation;
    match (handlers.on_assign)(told, fence).await {
        Ok(Taken::Held) => ActionResult::Taken { generation },
        Ok(Taken::Built(built)) if built.encoded_len() > BUILT_BYTES_MAX => {
            ActionResult::Failed("the index has too many files to report".to_owned())
        }
        Ok(Taken::Built(built)) => ActionResult::Built(built),
        Err(error) => ActionResult::Failed(error.to_string()),
    }
}
