//! The events that update the state of `quorate dev`. Everything on its screen comes from them.

use quorate_client::v1;

/// An input to [`super::state::State`]. `replica` and `number` are the indexes of a replica and a worker.
#[derive(Debug, Clone)]
pub(super) enum Event {
    /// The observed state of a replica's process.
    Process {
        replica: usize,
        /// The process id, if the process exists.
        pid: Option<u32>,
        run_state: RunState,
    },
    /// The result of a status request.
    Status {
        replica: usize,
        response: Result<Box<v1::StatusResponse>, String>,
    },
    /// The leader that the client knows of, if any.
    Leader(Option<LeaderTerm>),
    WriteSent,
    WriteAcknowledged,
    /// A write failed with this error.
    WriteFailed(String),
    ReadCompleted,
    /// A read failed with this error.
    ReadFailed(String),
    /// A worker's session changed state.
    Worker {
        number: usize,
        session: Session,
    },
    /// A worker's assignments changed.
    Assignments {
        number: usize,
        held: AssignmentCounts,
    },
    /// The user acted on a replica.
    Action {
        replica: usize,
        action: Action,
    },
    /// A message for the user.
    Message(Tone, String),
    /// The command entered another stage.
    Stage(Stage),
    /// Time has passed.
    Tick,
}

/// The state of a replica's process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RunState {
    NotStarted,
    Running,
    /// Stopped by SIGSTOP.
    Paused,
    /// Holds the exit status as text.
    Exited(String),
}

/// A leader and its term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LeaderTerm {
    /// The leader's node id.
    pub(super) node: u64,
    pub(super) term: u64,
}

/// The state of a worker's session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Session {
    /// The session is being opened.
    Connecting,
    /// The cluster has confirmed the session.
    Ready {
        /// The session's fencing token.
        epoch: u64,
    },
    /// The cluster is not confirming the session at present, so it may expire.
    Jeopardy,
    /// The session has ended.
    Fenced,
}

/// How many assignments of each kind a worker holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct AssignmentCounts {
    pub(super) channels: usize,
    pub(super) segments: usize,
    /// Index tasks.
    pub(super) tasks: usize,
}

impl AssignmentCounts {
    pub(super) fn total(self) -> usize {
        self.channels + self.segments + self.tasks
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
    /// Start the process again.
    Start,
    /// Transfer leadership to another replica.
    Transfer,
}

/// The stage of the `quorate dev` command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Stage {
    /// Holds a description of the current startup step.
    Starting(String),
    Running,
    Stopping,
}

/// The style of a piece of text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tone {
    Plain,
    /// Minor detail.
    Dim,
    /// A heading.
    Bold,
    /// Success.
    Good,
    Warn,
    /// An error.
    Bad,
}
