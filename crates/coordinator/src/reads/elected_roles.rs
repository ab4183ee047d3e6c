//! Reads of elected roles. Each is an active/standby service whose active host, the holder, is elected.

use crate::elected_role;
use crate::elected_role::row::ElectedRole;
use crate::state::CoordinatorState;

impl CoordinatorState {
    /// All roles, sorted by name.
    pub fn roles(&self) -> Vec<ElectedRole> {
        elected_role::row::all(&self.metadata.rows)
    }

    /// The role with this name, if it has candidates.
    pub fn role(&self, name: &str) -> Option<ElectedRole> {
        elected_role::row::get(&self.metadata.rows, name)
    }

    /// A number that rises whenever any role's holder changes or is asked to stop; 0 before any election.
    pub fn role_holder_changes(&self) -> u64 {
        elected_role::row::counters(&self.metadata.rows).holder_changes
    }
}
