//! Why a request got no result, and whether its command may have been executed.

use quorate_types::Term;
use quorate_types::limits::COMMAND_BYTES_MAX;

use super::leadership::{Leader, Leadership};

/// Why a request got no result from the cluster. The same request may succeed later or on another replica.
///
/// A command may have been executed only in the case of [`Self::OutcomeUnknown`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// This replica is not the leader. Nothing was executed.
    #[error("{}", not_leader_text(.leader.as_ref()))]
    NotLeader {
        /// The highest term that this replica has seen.
        term: Term,
        /// The leader, if it is known.
        leader: Option<Leader>,
    },
    /// The command may or may not have been executed. Retry it only with the same request id.
    #[error(
        "the outcome is unknown: the command may or may not have been executed; retry with the same request \
         id"
    )]
    OutcomeUnknown,
    /// This replica has reached a load limit. Nothing was executed.
    #[error("this replica is overloaded ({what}); retry shortly")]
    Overloaded {
        /// Which limit was reached.
        what: &'static str,
    },
    /// The command is too large for any replica. Nothing was executed.
    #[error(
        "the command has {bytes} bytes; at most {COMMAND_BYTES_MAX} are allowed, or max_request_bytes for an etcd request"
    )]
    TooLarge {
        /// Its encoded size.
        bytes: usize,
    },
    /// The deadline passed before this replica could confirm the request with the cluster. Nothing was
    /// executed.
    #[error("the deadline passed before the request could be confirmed")]
    TimedOut,
    /// This replica is stopping, or was stopped by a fault. Nothing was executed.
    #[error("this replica has stopped; use another one")]
    Stopped,
}

impl Unavailable {
    pub(crate) const OUT_OF_MEMORY: Self = Self::Overloaded {
        what: "memory is short, so writes that add data are rejected until data is deleted or the limit is raised",
    };

    pub(crate) const OUT_OF_DISK_SPACE: Self = Self::Overloaded {
        what: "no majority has disk space, so writes that add data are rejected until there is room",
    };

    /// Returns whether a write that adds data was rejected because no majority of the replicas has disk space.
    #[must_use]
    pub fn is_out_of_disk_space(&self) -> bool {
        *self == Self::OUT_OF_DISK_SPACE
    }

    /// Returns whether a write that adds data was rejected because this replica or the leader is short of memory.
    #[must_use]
    pub fn is_out_of_memory(&self) -> bool {
        *self == Self::OUT_OF_MEMORY
    }

    /// Builds a [`Self::NotLeader`] that names the leader, if another replica is known to lead.
    pub(crate) fn not_leader(leadership: &Leadership) -> Self {
        let leader = leadership.leader.clone().filter(|_| !leadership.is_me);
        Self::NotLeader {
            term: leadership.term,
            leader,
        }
    }

    /// Returns whether the command may have been executed.
    #[must_use]
    pub fn outcome_unknown(&self) -> bool {
        matches!(self, Self::OutcomeUnknown)
    }
}

fn not_leader_text(leader: Option<&Leader>) -> String {
    match leader {
        Some(leader) => {
            format!(
                "this replica is not the leader; the leader is node {} at {}",
                leader.node, leader.client_address
            )
        }
        None => "no leader is known; retry shortly, or try another replica".to_owned(),
    }
}
