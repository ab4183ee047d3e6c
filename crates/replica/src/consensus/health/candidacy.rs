//! What a replica tells its peers about whether it should lead.

use quorate_types::Index;

use crate::consensus::transport::wire;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Candidacy {
    pub(crate) priority: i32,
    /// It is stopping, is short of memory or disk space, or its program could not work as the leader.
    pub(crate) declines: bool,
    pub(crate) applied: Index,
    /// A program can register its code for the leader long after its replica has started.
    pub(crate) has_program: bool,
    pub(crate) lacks_disk_space: bool,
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
            has_program: candidacy.has_program,
            lacks_disk_space: candidacy.lacks_disk_space,
        }
    }
}

impl From<wire::Candidacy> for Candidacy {
    fn from(candidacy: wire::Candidacy) -> Self {
        Self {
            priority: candidacy.priority,
            declines: candidacy.declines,
            applied: Index(candidacy.applied_index),
            has_program: candidacy.has_program,
            lacks_disk_space: candidacy.lacks_disk_space,
        }
    }
}
