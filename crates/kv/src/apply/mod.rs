//! Applies commands to the store.
//!
//! The store is changed in place, because a second reference to its persistent maps would make each write
//! copy every node on its path. A handler must therefore reject a command before its first change to the
//! store.

mod alarm;
mod auth;
mod budget;
mod lease;
mod pending_member;
pub(crate) mod txn;

use std::sync::Arc;

use quorate_state::{ChangeSet, Metadata, Txn};

use crate::auth::KvCaller;
use crate::command::{KvCommand, KvReply};
use crate::rejection::KvRejection;
use crate::store::KvStore;

impl KvStore {
    /// Applies a command as `caller`. Returns its reply and its changes to `metadata`, which holds the alarms
    /// and pending members. A rejection changes nothing. The cluster must be at the command's feature level.
    pub fn apply(
        &mut self,
        metadata: &mut Metadata,
        caller: Option<&KvCaller>,
        command: &KvCommand,
    ) -> Result<(KvReply, Option<Arc<ChangeSet>>), KvRejection> {
        let result = metadata.transact(&mut (), |rows| execute(self, rows, caller, command));
        // A change already made in place would become part of the next command's revision.
        assert!(
            result.is_ok() || self.has_no_pending_changes(),
            "a rejected command must not have changed the store"
        );
        self.commit();
        result
    }
}

/// Checks permissions and alarms, and then runs the handler of the command.
fn execute(
    store: &mut KvStore,
    rows: &mut Txn<'_>,
    caller: Option<&KvCaller>,
    command: &KvCommand,
) -> Result<KvReply, KvRejection> {
    if let Some(requirement) = command.requirement() {
        store.permits(caller, &requirement)?;
    }
    alarm::check_not_blocked(rows, command)?;
    match command {
        KvCommand::Txn(command) => txn::run(store, rows.counters.feature_level, command),
        &KvCommand::Compact { revision } => store.compact(revision).map(|()| KvReply::Compacted { revision }),
        KvCommand::GrantLease { lease, ttl_s } => lease::grant(store, *lease, *ttl_s, None),
        &KvCommand::GrantFencedLease {
            lease,
            ttl_s,
            secret_hash,
        } => lease::grant(store, lease, ttl_s, Some(secret_hash)),
        KvCommand::RevokeLease { lease } => lease::revoke(store, *lease),
        KvCommand::ExpireLeases { grants } => lease::expire(store, grants),
        KvCommand::Auth(change) => auth::change(store, change),
        KvCommand::SetAlarm { alarm, active } => alarm::raise_or_clear(rows, *alarm, *active),
        KvCommand::AddPendingMember(new) => pending_member::add(rows, new),
        KvCommand::MovePendingMember { node, peer_address } => {
            Ok(pending_member::change_peer_address(rows, *node, peer_address))
        }
        KvCommand::RemovePendingMember { node } => Ok(pending_member::remove(rows, *node)),
    }
}
