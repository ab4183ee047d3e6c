//! Keeps a build from acting on data that it does not understand.

use std::time::Duration;

use quorate_replica::Unavailable;
use quorate_types::Term;
use tokio::time::{Instant, timeout};

use super::error::StoreError;
use super::handle::{KeyStore, TIMEOUT};

/// A waiter also depends on the leadership and on the data version, which are not part of the health.
const RECHECK_INTERVAL: Duration = Duration::from_millis(5);

impl KeyStore {
    /// Returns once the leader code of `term` may act or, without a term, once any code may write. While a successor
    /// is sought, it waits. If there is none, it fails with the cause.
    pub(crate) async fn permission(&self, term: Option<Term>) -> Result<(), StoreError> {
        let (deadline, mut states) = (Instant::now() + TIMEOUT, self.health.state.subscribe());
        while !self.has_permission(term)? {
            let leadership = self.replica.leadership().borrow().clone();
            let has_stopped = self.stopped.is_cancelled();
            if term.is_some_and(|term| has_stopped || !leadership.serving || leadership.term != term) {
                return Err(StoreError::NotLeader);
            }
            if has_stopped {
                return Err(StoreError::unavailable(Unavailable::Stopped));
            }
            if Instant::now() >= deadline {
                return Err(StoreError::unavailable(Unavailable::TimedOut));
            }
            let _ = timeout(RECHECK_INTERVAL, states.changed()).await;
        }
        Ok(())
    }

    /// Waits until the leader code of `term` must stop although no other replica takes over.
    pub(crate) async fn permission_lost(&self, term: Term) {
        let mut states = self.health.state.subscribe();
        while self.has_permission(Some(term)).is_ok() {
            let _ = states.changed().await;
        }
    }

    fn has_permission(&self, term: Option<Term>) -> Result<bool, StoreError> {
        let Ok(snapshot) = self.read_local() else {
            return Ok(false);
        };
        let state = self.health.state.borrow();
        let (problem, is_final) = match term {
            Some(_) => (state.obstacle(&snapshot.0), state.stuck == term),
            None => (state.version_problem(&snapshot.0), true),
        };
        match problem {
            Some(problem) if is_final => Err(StoreError::Unavailable(problem.to_string())),
            problem => Ok(problem.is_none()),
        }
    }
}
