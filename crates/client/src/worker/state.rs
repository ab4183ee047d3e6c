//! The state that a worker reports to its application.

use tokio::time::Instant;

use crate::session::SessionState;

/// The state of a worker. See [`Session`](crate::Session) for what a worker may do in each state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkerState {
    /// The worker has no session yet.
    Connecting,
    /// The worker accepts assignments.
    Ready,
    /// The worker has lost its stream to the leader and is trying to resume its session. It keeps working, a data node until its deadline.
    Jeopardy {
        /// When the last stream was lost.
        since: Instant,
    },
    /// The worker is draining or drained.
    Draining,
    /// The session has ended, and its work is reassigned.
    Fenced,
    /// The worker shut down gracefully.
    Closed,
}

impl WorkerState {
    pub(super) fn new(session: SessionState, draining: bool) -> Self {
        match session {
            SessionState::Connecting => Self::Connecting,
            SessionState::Ready if draining => Self::Draining,
            SessionState::Ready => Self::Ready,
            SessionState::Jeopardy { since } => Self::Jeopardy { since },
            SessionState::Fenced => Self::Fenced,
            SessionState::Closed => Self::Closed,
        }
    }

    /// Whether the state is final: `Fenced` or `Closed`.
    #[must_use]
    pub fn is_over(self) -> bool {
        matches!(self, Self::Fenced | Self::Closed)
    }
}
