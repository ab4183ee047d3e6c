//! What authentication needs to know of a replica.

use openraft::async_runtime::WatchReceiver;

use crate::replica::Replica;

impl Replica {
    /// Sets the warnings that the status shows while authentication is on. Only the first call counts.
    #[doc(hidden)]
    pub fn set_auth_warnings(&self, warnings: Vec<String>) {
        let _ = self.inner().auth_warnings.set(warnings);
    }

    /// Returns what authentication leaves unprotected with this replica's settings; nothing while it is off.
    #[must_use]
    pub fn auth_warnings(&self) -> &[String] {
        match self.inner().auth_warnings.get() {
            Some(warnings) if self.kv_auth_is_on() => warnings.as_slice(),
            _ => &[],
        }
    }

    /// Returns whether this replica knows, without asking a leader, that its state lacks committed entries: it has not
    /// applied the entry that made it a member, or all that a leader reported as committed.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        let Ok(group) = self.group() else {
            return true;
        };
        let applied = group.published.image().position().map(|index| index.0);
        let metrics = group.raft.metrics().borrow_watched().clone();
        let stored = &metrics.membership_config;
        let is_member = stored
            .membership()
            .nodes()
            .any(|(node, _)| *node == group.identity.node);
        let membership_index = stored.log_id().as_ref().map_or(0, |log_id| log_id.index);
        !is_member || applied < Some(membership_index.max(group.observed.committed()))
    }
}
