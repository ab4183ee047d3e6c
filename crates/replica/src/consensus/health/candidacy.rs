//! What a replica tells its peers about whether it should lead.

use quorate_types::Index;

use crate::consensus::transport::wire;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Candidacy {
    pub(crate) priority: i32,
    /// It is stopping, or its program could not work as the leader.
    pub(crate) declines: bool,
    pub(crate) applied: Index,
}

impl Candidacy {
    /// Orders replicas that could take over equally soon. Highest is best.
    pub(crate) fn effective_priority(self) -> i32 {
        if self.declines { i32::MIN } else { self.priority }
    }
}

impl From<Candidacy> for wire::Candidacy {
    fn from(candidacy: Candidacy) -> Self {
        Self {
            priority: candidacy.priority,
            declines: candidacy.declines,
            applied_index: candidacy.applied.0,
        }
    }
}

impl From<wire::Candidacy> for Candidacy {
    fn from(candidacy: wire::Candidacy) -> Self {
        Self {
            priority: candidacy.priority,
            declines: candidacy.declines,
            applied: Index(candidacy.applied_index),
        }
    }
}
