//! The events that update the state of `quorate dev`. Everything on its screen comes from them.

use quorate_client::v1;

/// An input to [`super::state::State`]. `replica` and `number` are the indexes of a replica and a worker.
#[derive(Debug, Clone)]
pub(super) enum Event {
    /// The observed state of a replica's process.
    Process {
        replica: usize,
        pid: Option<u32>,
        run_state: RunState,
    },
    Status {
        replica: usize,
        response: Result<Box<v1::StatusResponse>, String>,
    },
    /// The leader that the client knows of, if any.
    Leader(Option<LeaderTerm>),
    WriteSent,
    WriteAcknowledged,
    /// Contains the error message, as does `ReadFailed`.
    WriteFailed(String),
    ReadCompleted,
    ReadFailed(String),
    Worker {
        number: usize,
        session: SessionState,
    },
    Assignments {
        number: usize,
        held: AssignmentCounts,
    },
    Action {
        replica: usize,
        action: Action,
    },
    Message(Style, String),
    Stage(Stage),
    /// Only advances the clock.
    Tick,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RunState {
    NotStarted,
    Running,
    /// Stopped by SIGSTOP.
    Paused,
    /// Holds the exit status as text.
    Exited(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LeaderTerm {
    pub(super) node: u64, // The leader's node id.
    pub(super) term: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SessionState {
    Connecting,
    /// The cluster has confirmed the session.
    Ready {
        /// The session's fencing token.
        epoch: u64,
    },
    /// The cluster is not confirming the session at present, so it may expire.
    Jeopardy,
    /// The session has ended, so the cluster rejects its requests.
    Fenced,
}

/// How many assignments of each kind a worker holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct AssignmentCounts {
    pub(super) channels: usize,
    pub(super) segments: usize,
    pub(super) index_tasks: usize,
}

impl AssignmentCounts {
    pub(super) fn total(self) -> usize {
        self.channels + self.segments + self.index_tasks
    }
}

/// What a user can do to a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// SIGKILL.
    Kill,
    /// SIGSTOP.
    Pause,
    /// SIGCONT.
    Resume,
    /// SIGTERM.
    Terminate,
    Start,
    /// Transfer leadership to another replica.
    Transfer,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Stage {
    /// Holds a description of the current startup step.
    Starting(String),
    Running,
    Stopping,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    Plain,
    Dim,
    Bold,
    Good,
    Warn,
    Bad,
}
