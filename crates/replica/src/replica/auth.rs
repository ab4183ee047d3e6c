//! The methods of [`Replica`] that the authentication layer uses.

use quorate_types::Revision;
use tokio::sync::watch;

use super::handle::Replica;
use crate::base::secrets::SecretsReport;
use crate::base::unavailable::Unavailable;

impl Replica {
    /// Sets the warnings that the status shows while authentication is on. Only the first call counts.
    pub fn set_auth_warnings(&self, warnings: Vec<String>) {
        let _ = self.inner().auth_warnings.set(warnings);
    }

    /// Returns warnings about access that authentication does not protect. Empty while it is off.
    #[must_use]
    pub fn auth_warnings(&self) -> &[String] {
        match self.inner().auth_warnings.get() {
            Some(warnings) if self.kv_auth_is_on() => warnings.as_slice(),
            _ => &[],
        }
    }

    /// Subscribes to the changes of users and roles, and of whether authentication is on. Each is announced once it
    /// can be read.
    pub fn kv_auth_changes(&self) -> Result<watch::Receiver<Revision>, Unavailable> {
        Ok(self.components()?.applied_state.subscribe_kv_auth())
    }

    /// Wakes the subscribers of [`Self::kv_auth_changes`] after a change that is not in the state.
    pub fn announce_auth_change(&self) {
        if let Ok(components) = self.components() {
            components.applied_state.announce_kv_auth();
        }
    }

    /// Sets what the status shows about the cluster's secrets.
    pub fn report_secrets(&self, report: SecretsReport) {
        self.inner().secrets.send_replace(report);
    }

    /// Returns whether this replica knows, without asking a leader, that its state lacks committed entries:
    /// it has not applied the entry that made it a member, or an entry that a leader reported as committed.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        let Ok(components) = self.components() else {
            return true;
        };
        let applied = components
            .applied_state
            .image()
            .applied_index()
            .map(|index| index.0);
        let (consensus, latest) = (&components.consensus, components.consensus.latest_members());
        let is_member = latest
            .members
            .iter()
            .any(|(member, _)| member.node == consensus.me);
        !is_member || applied < Some(latest.index.max(consensus.observations.leader_commit()))
    }
}
