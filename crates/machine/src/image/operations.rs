//! Reads of alarms and pending members, and the check that the cluster supports a command.

use super::Image;
use crate::command::Command;
use crate::domain::alarm::{self, KvAlarm};
use crate::domain::pending_member::{self, PendingMember};
use crate::refusal::Refusal;

impl Image {
    /// The alarms that clients have raised, ascending.
    #[must_use]
    pub fn kv_alarms(&self) -> Vec<KvAlarm> {
        alarm::active(&self.state.meta)
    }

    /// The pending members, ascending by node id. Some may have started already.
    #[must_use]
    pub fn pending_members(&self) -> Vec<PendingMember> {
        pending_member::all(&self.state.meta)
    }

    /// Checks that every member can decode `command`. A replica of an earlier release stops at an entry that
    /// it does not know, so check a command of a recent feature level before proposing it.
    ///
    /// # Errors
    /// [`Refusal::FeatureLevel`].
    pub fn supports(&self, command: &Command) -> Result<(), Refusal> {
        let (needs, has) = (command.feature_level(), self.feature_level());
        match needs > has {
            true => Err(Refusal::FeatureLevel { needs, has }),
            false => Ok(()),
        }
    }
}
