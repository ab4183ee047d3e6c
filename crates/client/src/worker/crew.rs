//! Runs a worker's handlers, as the ledger says.
//!
//! Promises: so many at once and no more; a handler's error or panic becomes a failure with its reason; when the session is over
//! everything stops at once.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost::Message;
use quorate_api::v1;
use tokio::sync::watch;
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};

use super::desk::Desk;
use super::ledger::{Deed, Done, Key, key};
use super::{Fence, Handlers, Shard, Taken, WorkerState};
use crate::session::SessionState;

/// What is told of one index has room in a message.
const BUILT_BYTES_MAX: usize = 512 * 1024;

/// See the module.
pub(super) struct Crew {
    pub(super) desk: Arc<Desk>,
    pub(super) handlers: Arc<Handlers>,
    pub(super) fence: Fence,
    pub(super) session: watch::Receiver<SessionState>,
    pub(super) states: watch::Sender<WorkerState>,
    /// Handlers of each sort at once.
    pub(super) hands_max: usize,
}

/// Handlers that run.
#[derive(Default)]
struct Hands {
    running: JoinSet<Done>,
    takes: BTreeMap<Key, AbortHandle>,
    works: BTreeMap<Id, Key>,
}

impl Hands {
    fn leaves(&self) -> usize {
        self.works.len() - self.takes.len()
    }

    fn ended(&mut self, ended: Result<(Id, Done), JoinError>) -> Option<(Key, Done)> {
        let (id, done) = match ended {
            Ok(ended) => ended,
            Err(error) if error.is_cancelled() => (error.id(), Done::Interrupted),
            Err(error) => (error.id(), Done::Failed("the handler panicked".to_owned())),
        };
        let key = self.works.remove(&id)?;
        let took = self.takes.remove(&key).is_some();
        // Whoever panics while it lets go has let go.
        let done = if took { done } else { Done::Left };
        Some((key, done))
    }
}

impl Crew {
    /// Runs until the session is over.
    pub(super) async fn run(mut self) {
        let mut hands = Hands::default();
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
                hands.takes.len() < self.hands_max,
                hands.leaves() < self.hands_max,
            );
            tokio::select! {
                biased;
                news = self.session.changed() => match news {
                    Ok(()) => changed = true,
                    Err(_) => break,
                },
                Some(ended) = hands.running.join_next_with_id() => {
                    if let Some((key, done)) = hands.ended(ended) {
                        self.desk.done(key, done);
                    }
                }
                deed = self.desk.deed(takes, leaves) => self.begin(&mut hands, deed),
                now = self.desk.draining(draining) => draining = now,
            }
        }
        hands.running.shutdown().await;
        if *self.states.borrow() == WorkerState::Fenced {
            (self.handlers.on_fenced)().await;
        }
    }

    fn begin(&self, hands: &mut Hands, deed: Deed) {
        let (told, takes) = match deed {
            Deed::Interrupt(key) => {
                if let Some(take) = hands.takes.get(&key) {
                    take.abort();
                }
                return;
            }
            Deed::Take(told) => (told, true),
            Deed::Leave(told) => (told, false),
        };
        let Some(key) = told.work.as_ref().map(key) else {
            return;
        };
        let handlers = Arc::clone(&self.handlers);
        let fence = self.fence;
        let is_led = handlers.on_lead.is_some() && key.0 == i32::from(v1::WorkKind::QueryChannel);
        let handle = if takes && is_led {
            let shard = self.desk.shard(key, told);
            hands.running.spawn(lead(handlers, shard, fence))
        } else if takes {
            hands.running.spawn(take(handlers, told, fence))
        } else {
            hands.running.spawn(async move {
                (handlers.on_revoke)(told).await;
                Done::Left
            })
        };
        hands.works.insert(handle.id(), key);
        if takes {
            hands.takes.insert(key, handle);
        }
    }
}

async fn lead(handlers: Arc<Handlers>, shard: Shard, fence: Fence) -> Done {
    let generation = shard.assignment().generation;
    let Some(on_lead) = &handlers.on_lead else {
        return Done::Failed("this worker has no `on_lead` handler".to_owned());
    };
    match on_lead(shard, fence).await {
        Ok(()) => Done::Taken { generation },
        Err(error) => Done::Failed(error.to_string()),
    }
}

async fn take(handlers: Arc<Handlers>, told: v1::Assignment, fence: Fence) -> Done {
    let generation = told.generation;
    match (handlers.on_assign)(told, fence).await {
        Ok(Taken::Held) => Done::Taken { generation },
        Ok(Taken::Built(built)) if built.encoded_len() > BUILT_BYTES_MAX => {
            Done::Failed("the index has too many files to report".to_owned())
        }
        Ok(Taken::Built(built)) => Done::Built(built),
        Err(error) => Done::Failed(error.to_string()),
    }
}
