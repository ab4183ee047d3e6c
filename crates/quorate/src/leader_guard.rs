//! [`LeaderGuard`], through which the program acts as the leader of one term.
//!
//! Two replicas can hold guards at once, because a paused process does not notice that it was replaced. Raft
//! rejects the writes of the older one, and its token lets other systems do the same.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_coordinator_api::Reports;
use quorate_kv::KvTxn;
use quorate_machine::{Command, Outcome};
use quorate_replica::{Leadership, Unavailable};
use quorate_types::Term;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::health::closures::{BUDGET_DEFAULT, Origin};
use crate::store::error::StoreError;
use crate::store::handle::{KeyStore, TIMEOUT};
use crate::store::pipeline::Pipeline;
use crate::store::transaction::Transaction;
use crate::store::txn::as_root;
use crate::yielding::yield_before_error;

const SETTLE_INTERVAL: Duration = Duration::from_millis(50);

/// Records in a transaction that a call has committed. A resend of that call waits while a clone exists.
pub(crate) type CallMark = Arc<dyn Fn(&mut Transaction<'_>) + Send + Sync>;

/// What the leader's tasks and services share on one replica.
pub(crate) struct LeaderContext {
    pub(crate) store: KeyStore,
    /// The revision that each view has reached.
    pub(crate) views: Arc<[watch::Receiver<u64>]>,
    pub(crate) pipeline: Arc<Mutex<Pipeline>>,
    pub(crate) reports: Arc<Reports>,
    /// What the program has set.
    pub(crate) transaction_budget: Option<Duration>,
    /// A runtime of the replica.
    pub(crate) runtime: Handle,
}

impl LeaderContext {
    /// `method` names the call or task in errors and metrics.
    pub(crate) fn guard(self: &Arc<Self>, term: Term, method: &str) -> LeaderGuard {
        LeaderGuard {
            term,
            context: Arc::clone(self),
            origin: Origin::new(method),
            was_unconfirmed: Arc::default(),
            call_mark: Weak::new(),
        }
    }

    /// Waits until this replica leads, and has applied everything that earlier leaders committed. Returns
    /// `None` once the replica has stopped.
    pub(crate) async fn next_term(self: &Arc<Self>) -> Option<LeaderGuard> {
        let mut leadership = self.store.replica.leadership();
        let serving = self
            .store
            .stopped
            .run_until_cancelled(leadership.wait_for(|state| state.serving));
        let term = serving.await?.ok()?.term;
        Some(self.guard(term, "program"))
    }
}

/// A handle to one term of this replica's leadership, passed to leader tasks and services. Cheap to clone.
#[derive(Clone)]
pub struct LeaderGuard {
    term: Term,
    context: Arc<LeaderContext>,
    origin: Arc<Origin>,
    was_unconfirmed: Arc<AtomicBool>,
    /// Set for a call with a request id, until it ends. A guard can outlive its call in a spawned task.
    pub(crate) call_mark: Weak<CallMark>,
}

/// This replica is no longer the leader of the guard's term, or cannot confirm that it is.
#[derive(Debug, Clone, thiserror::Error)]
pub enum NotLeading {
    /// A new term has begun, or this replica has stepped down or stopped.
    #[error("this replica is no longer the leader of term {0}")]
    Lost(Term),
    /// No majority confirmed the leadership in time.
    #[error("no majority confirmed the leadership of term {term}: {cause:?}")]
    Unconfirmed {
        /// The guard's term.
        term: Term,
        /// Why the confirmation failed.
        cause: Arc<Unavailable>,
    },
}

impl LeaderGuard {
    /// Returns the term, for use as a fencing token: every later leader has a higher one. An external system
    /// that remembers the highest token it has seen and rejects lower ones is safe from a deposed leader.
    #[must_use]
    pub fn term(&self) -> Term {
        self.term
    }

    /// Returns [`Self::term`] as a number.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.term.0
    }

    /// Returns the store, for reads and watches. Write with [`Self::transact`].
    #[must_use]
    pub fn store(&self) -> &KeyStore {
        &self.context.store
    }

    /// Commits an empty entry, and so waits until every entry that Raft already has is applied.
    pub(crate) async fn flush(&self) -> Result<(), StoreError> {
        match self.propose(&as_root(KvTxn::default().into()), true).await {
            // The caller has written nothing.
            Err(StoreError::OutcomeUnknown) => Err(StoreError::unavailable(Unavailable::TimedOut)),
            result => result.map(drop),
        }
    }

    /// Waits until this leader's earlier writes are decided, or have become the concern of a later term.
    pub(crate) async fn settle(&self) {
        while !self.store().stopped.is_cancelled()
            && !matches!(self.flush().await, Ok(()) | Err(StoreError::NotLeader))
        {
            sleep(SETTLE_INTERVAL).await;
        }
    }

    /// Only for the holder of the turn.
    pub(crate) fn pipeline(&self) -> MutexGuard<'_, Pipeline> {
        self.context.pipeline.lock()
    }

    pub(crate) fn kept_reports(&self) -> &Reports {
        &self.context.reports
    }

    pub(crate) fn origin(&self) -> &Arc<Origin> {
        &self.origin
    }

    pub(crate) fn transaction_budget(&self) -> Option<Duration> {
        let default = || self.store().replica.has_other_voter().then_some(BUDGET_DEFAULT);
        self.context.transaction_budget.or_else(default)
    }

    /// The runtime for a task that other transactions wait for. The caller's own saves a switch of threads, but
    /// one without worker threads stops whenever its `block_on` returns.
    pub(crate) fn commit_runtime(&self) -> Handle {
        let current = Handle::current();
        match current.runtime_flavor() {
            RuntimeFlavor::MultiThread => current,
            _ => self.context.runtime.clone(),
        }
    }

    pub(crate) async fn propose(&self, command: &Command, frees_space: bool) -> Result<Outcome, StoreError> {
        let (replica, deadline) = (&self.store().replica, Instant::now() + TIMEOUT);
        self.store().permission(Some(self.term)).await?;
        let proposed = replica.propose_in_term(command, self.term, frees_space, deadline);
        Ok(proposed.await.map_err(write_error)?.outcome)
    }

    /// Drops `until_queued` once no later command can overtake this one. Returns `None` if Raft did not append it.
    pub(crate) async fn propose_once(
        &self,
        command: &Command,
        frees_space: bool,
        until_queued: Box<dyn Send>,
    ) -> Result<Option<Outcome>, StoreError> {
        let (replica, deadline) = (&self.store().replica, Instant::now() + TIMEOUT);
        self.store().permission(Some(self.term)).await?;
        let proposed = replica.propose_once_in_term(command, self.term, frees_space, deadline, until_queued);
        Ok(proposed.await.map_err(write_error)?.map(|result| result.outcome))
    }

    /// Waits until the views have everything that this replica has applied. Fails if the term ends first, or
    /// a view cannot be built.
    pub(crate) async fn wait_for_views(&self) -> Result<(), StoreError> {
        let revision = self.store().read_local()?.revision();
        for view in self.context.views.iter() {
            let mut view = view.clone();
            tokio::select! {
                biased;
                Ok(_) = view.wait_for(|reached| *reached >= revision) => {}
                () = self.lost() => return Err(StoreError::NotLeader),
                cause = self.store().health.view_failure() => return Err(StoreError::Unavailable(cause)),
            }
        }
        Ok(())
    }

    /// Whether the last call of [`Self::confirm`] failed.
    pub(crate) fn was_unconfirmed(&self) -> bool {
        self.was_unconfirmed.load(Ordering::Relaxed)
    }

    /// Returns whether this replica still considers itself the leader of this term. This is a cheap local
    /// check; another replica may already have taken over.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        !self.store().stopped.is_cancelled()
            && is_leader_of(&self.store().replica.leadership().borrow(), self.term)
    }

    /// Waits until the leadership is lost.
    pub async fn lost(&self) {
        let mut leadership = self.store().replica.leadership();
        let lost = leadership.wait_for(|state| !is_leader_of(state, self.term));
        self.store().stopped.run_until_cancelled(lost).await;
    }

    /// Confirms with a majority that this replica was the leader of this term at some point after the call
    /// began. Waits at most `timeout`. After an error, the task should return. It is started again if
    /// this replica still leads.
    pub async fn confirm(&self, timeout: Duration) -> Result<(), NotLeading> {
        let confirming = pin!(self.store().replica.confirm_leadership(Instant::now() + timeout));
        let confirmed = yield_before_error(confirming).await;
        self.was_unconfirmed.store(confirmed.is_err(), Ordering::Relaxed);
        match confirmed {
            Ok(term) if term == self.term => Ok(()),
            Ok(_) | Err(Unavailable::NotLeader { .. } | Unavailable::Stopped) => {
                Err(NotLeading::Lost(self.term))
            }
            Err(cause) => Err(NotLeading::Unconfirmed {
                term: self.term,
                cause: Arc::new(cause),
            }),
        }
    }
}

impl std::fmt::Debug for LeaderGuard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LeaderGuard")
            .field("term", &self.term)
            .field("is_valid", &self.is_valid())
            .finish_non_exhaustive()
    }
}

fn write_error(why: Unavailable) -> StoreError {
    match why {
        Unavailable::NotLeader { .. } | Unavailable::Stopped => StoreError::NotLeader,
        why => StoreError::unavailable(why),
    }
}

fn is_leader_of(state: &Leadership, term: Term) -> bool {
    state.serving && state.term == term
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guard_is_valid_for_one_term_of_a_serving_leader() {
        let state = |term, serving| Leadership {
            term: Term(term),
            leader: None,
            is_me: serving,
            serving,
        };
        let cases = [
            ("leader of the guard's term", state(3, true), true),
            ("not serving", state(3, false), false),
            ("leader of a later term", state(5, true), false),
            ("a follower", state(4, false), false),
        ];
        for (name, leadership, want) in cases {
            assert_eq!(is_leader_of(&leadership, Term(3)), want, "{name}");
        }
    }
}
