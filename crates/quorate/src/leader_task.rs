//! Runs a task only on the leader.
//!
//! [`Coordinator::while_leader`] starts the task once this replica is the leader and has applied everything
//! that earlier leaders acknowledged. It drops the task as soon as the replica learns that it lost
//! leadership. At most one instance runs on this replica at a time.
//!
//! Instances on different replicas can overlap, because a paused process does not notice that it was
//! replaced. Fence external writes with [`LeaderGuard::term`], or call [`LeaderGuard::confirm`] first where a
//! late write is harmless.

use std::sync::Arc;
use std::time::Duration;

use quorate_replica::{Leadership, Replica, Unavailable};
use quorate_types::Term;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::coordinator::Coordinator;

/// A handle to one term of this replica's leadership, passed to the task of [`Coordinator::while_leader`].
/// Cheap to clone.
#[derive(Clone)]
pub struct LeaderGuard {
    term: Term,
    replica: Replica,
    leadership: watch::Receiver<Leadership>,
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

    /// Returns whether this replica still considers itself the leader of this term. This is a cheap local
    /// check; another replica may already have taken over.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        is_leader_of(&self.leadership.borrow(), self.term)
    }

    /// Waits until the leadership is lost.
    pub async fn lost(&self) {
        let mut leadership = self.leadership.clone();
        // An error means that the replica has stopped, which also ends its leadership.
        let _ = leadership.wait_for(|state| !is_leader_of(state, self.term)).await;
    }

    /// Confirms with a majority that this replica was the leader of this term at some point after the call
    /// began. Waits at most `timeout`. After an error, the task should stop.
    pub async fn confirm(&self, timeout: Duration) -> Result<(), NotLeading> {
        match self.replica.confirm_leadership(Instant::now() + timeout).await {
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

impl Coordinator {
    /// Runs `task` whenever this replica is the leader, once per term, and drops its future when leadership
    /// is lost. If `task` finishes early, it is not restarted in the same term. Returns when the replica
    /// stops; drop the returned future to stop sooner.
    ///
    /// A deposed leader may keep running `task` briefly while its successor starts. Fence external writes
    /// with [`LeaderGuard::term`].
    pub async fn while_leader<W, F>(&self, mut task: W)
    where
        W: FnMut(LeaderGuard) -> F,
        F: Future<Output = ()>,
    {
        let mut leadership = self.replica().leadership();
        loop {
            let serving = leadership.wait_for(|state| state.serving);
            let Ok(term) = serving.await.map(|state| state.term) else {
                return;
            };
            let guard = LeaderGuard {
                term,
                replica: self.replica().clone(),
                leadership: self.replica().leadership(),
            };
            tokio::select! {
                () = task(guard.clone()) => guard.lost().await,
                () = guard.lost() => {}
            }
            if leadership.has_changed().is_err() {
                return;
            }
        }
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
