//! The public types that describe the leader, a replica's Raft role, and leader changes.

use std::time::Duration;

use quorate_types::{NodeId, Term};

/// A replica's view of who the leader is.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Leadership {
    /// The highest term that this replica has seen.
    pub term: Term,
    /// The leader, or `None` if no leader is known.
    pub leader: Option<Leader>,
    /// Whether this replica is the leader.
    pub is_me: bool,
    /// Whether this replica is the leader and can serve requests: it has applied the first entry of its term,
    /// and has raised the feature level of a new cluster or of old data.
    pub serving: bool,
}

/// The identity and address of the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// Its node id.
    pub node: NodeId,
    /// Its `host:port` for clients.
    pub client_address: String,
}

/// The state of a replica's connection to the leader, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContactState {
    /// The replica leads, or receives a leader's heartbeats.
    Good,
    /// Several heartbeats are missing, as they are during a failover.
    Silent,
    /// No leader has been heard for longer than a failover takes, or this leader has lost its majority. Also
    /// if this follower's disk, or the leader's path to it, has stalled while a majority without it is healthy.
    CutOff,
    /// No leader has confirmed a read for several seconds, whether or not heartbeats arrive.
    Lost,
}

impl ContactState {
    /// Whether clients are better served by another replica.
    #[must_use]
    pub fn is_cut_off(self) -> bool {
        matches!(self, Self::CutOff | Self::Lost)
    }
}

/// Why leadership changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ChangeReason {
    /// The cluster elected its first leader.
    Formation,
    /// A majority saw the old leader's process end.
    Crash,
    /// The old leader went silent or was degraded: a majority suspected it, or the election timeout passed.
    Timeout,
    /// The old leader transferred leadership.
    Transfer,
}

impl ChangeReason {
    /// Returns the label used in metrics and in status output.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Formation => "formation",
            Self::Crash => "crash",
            Self::Timeout => "timeout",
            Self::Transfer => "transfer",
        }
    }
}

/// A leader change, as seen by this replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderChange {
    /// The new leader's term.
    pub term: Term,
    /// The new leader.
    pub node: NodeId,
    /// Why the leader changed.
    pub reason: ChangeReason,
    /// When this replica learned of the new leader, in Unix milliseconds.
    pub at_unix_ms: u64,
    /// How long this replica knew of no leader before then.
    pub took: Duration,
    /// The failover steps that this replica took part in, each with its time on the machine's monotonic
    /// clock, in nanoseconds.
    pub steps: Vec<(FailoverStep, u64)>,
}

/// A replica's Raft role, or the reason why it has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The Raft leader.
    Leader,
    /// A voter that follows the leader.
    Follower,
    /// A voter that is campaigning in an election.
    Candidate,
    /// A member that receives the log but does not vote.
    Learner,
    /// Not part of a cluster yet.
    Forming,
    /// Stopped by a fault or by a shutdown.
    Stopped,
}

impl Role {
    /// Returns the lowercase name used in status output.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Learner => "learner",
            Self::Forming => "forming",
            Self::Stopped => "stopped",
        }
    }
}

/// A step of a failover. The variants are in their usual order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FailoverStep {
    /// This replica has itself detected that the leader failed.
    Detected,
    /// A majority of voters has reported the leader's failure.
    Witnessed,
    /// This replica has started an election.
    Candidate,
    /// A majority has voted for this replica.
    Elected,
    /// The new leader's first entry is committed and applied, so it serves requests.
    FirstCommit,
}

impl FailoverStep {
    /// The name in status output and in benchmark results.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Detected => "detected",
            Self::Witnessed => "witnessed",
            Self::Candidate => "candidate",
            Self::Elected => "elected",
            Self::FirstCommit => "first_commit",
        }
    }
}
