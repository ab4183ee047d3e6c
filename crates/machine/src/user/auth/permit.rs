//! Permission checks.
//!
//! A check uses the state that it is given. The API layer checks a request on arrival, to keep denied
//! requests out of the log. The state machine checks again when it applies the entry, and that check decides.
//! A transaction is checked as a whole before any of it is evaluated, including both branches and all nested
//! transactions. Authentication happens in the API layer.

use super::{KV_ROOT, KvAccess, KvAuth, KvUser, Ranges, ranges};
use crate::domain::kv::{KvOp, KvPut, KvTxn};
use crate::refusal::KvAuthRule as No;
use crate::user::KvStore;
use bytes::Bytes;

/// An authenticated user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KvCaller {
    /// The user name.
    pub user: String,
    /// The auth revision at which the user authenticated.
    pub revision: u64,
}

/// The permission that a request needs.
#[derive(Debug, Clone, Copy)]
pub enum KvNeed<'a> {
    /// Any authenticated user may make the request.
    Known,
    /// The root role.
    Root,
    /// Read access to a range.
    Read {
        /// As in [`crate::KvRange`].
        key: &'a Bytes,
        /// As in [`crate::KvRange`].
        range_end: &'a Bytes,
    },
    /// Access for every compare and operation of a transaction.
    Txn(&'a KvTxn),
    /// Write access to every key of a lease.
    WriteLease(i64),
    /// Read access to every key of a lease.
    ReadLease(i64),
    /// Read access to every key that has a lease.
    ReadLeases,
    /// The caller must be this user, or have the root role.
    User(&'a str),
    /// The caller must have this role, or the root role.
    Role(&'a str),
}

impl KvAuth {
    /// Returns the caller's user. Returns `None` if the credentials are out of date: since the login, the
    /// user was deleted, its password was changed, or authentication was enabled again.
    #[must_use]
    pub fn standing(&self, caller: &KvCaller) -> Option<&KvUser> {
        let user = self.user(&caller.user)?;
        (caller.revision >= user.since.max(self.head().enabled_at)).then_some(user)
    }

    /// Checks that the user's roles together grant `access` to the whole range.
    fn check_access(
        &self,
        user: &KvUser,
        access: KvAccess,
        key: &Bytes,
        range_end: &Bytes,
    ) -> Result<(), No> {
        let roles = user.roles.iter().filter_map(|role| self.view.roles.get(role));
        let sets = roles.map(|role| -> &Ranges {
            match access {
                KvAccess::Read => &role.read,
                KvAccess::Write | KvAccess::ReadWrite => &role.write,
            }
        });
        require(ranges::cover(sets, key, range_end))
    }
}

fn require(is_permitted: bool) -> Result<(), No> {
    match is_permitted {
        true => Ok(()),
        false => Err(No::PermissionDenied),
    }
}

static NO_END: Bytes = Bytes::new();

impl KvStore {
    /// Checks that `caller` has the permission. Every request is allowed while authentication is disabled.
    pub(crate) fn permits(&self, caller: Option<&KvCaller>, need: &KvNeed<'_>) -> Result<(), No> {
        let auth = self.auth();
        if !auth.is_on() {
            return Ok(());
        }
        let caller = caller.ok_or(No::UserEmpty)?;
        let user = auth.standing(caller).ok_or(No::OldRevision)?;
        if user.has_role(KV_ROOT) {
            return Ok(());
        }
        match *need {
            KvNeed::Known => Ok(()),
            KvNeed::Root => Err(No::PermissionDenied),
            KvNeed::Read { key, range_end } => auth.check_access(user, KvAccess::Read, key, range_end),
            KvNeed::Txn(txn) => self.permits_txn(user, txn),
            KvNeed::WriteLease(lease) => self.permits_lease(user, KvAccess::Write, lease),
            KvNeed::ReadLease(lease) => self.permits_lease(user, KvAccess::Read, lease),
            KvNeed::ReadLeases => {
                let mut keys = self.leased_keys();
                keys.try_for_each(|key| auth.check_access(user, KvAccess::Read, key, &NO_END))
            }
            KvNeed::User(name) => require(caller.user == name),
            KvNeed::Role(role) => require(user.has_role(role)),
        }
    }

    fn permits_txn(&self, user: &KvUser, txn: &KvTxn) -> Result<(), No> {
        let auth = self.auth();
        for compare in &txn.compares {
            auth.check_access(user, KvAccess::Read, &compare.key, &compare.range_end)?;
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                KvOp::Range(range) => {
                    auth.check_access(user, KvAccess::Read, &range.key, &range.range_end)?
                }
                KvOp::Put(put) => self.permits_put(user, put)?,
                KvOp::Delete(delete) => {
                    auth.check_access(user, KvAccess::Write, &delete.key, &delete.range_end)?;
                    if delete.prev_kv {
                        auth.check_access(user, KvAccess::Read, &delete.key, &delete.range_end)?;
                    }
                }
                KvOp::Txn(nested) => self.permits_txn(user, nested)?,
            }
        }
        Ok(())
    }

    /// Attaching a key to a lease needs the same permission as revoking that lease.
    fn permits_put(&self, user: &KvUser, put: &KvPut) -> Result<(), No> {
        let auth = self.auth();
        auth.check_access(user, KvAccess::Write, &put.key, &NO_END)?;
        if put.lease != 0 {
            self.permits_lease(user, KvAccess::Write, put.lease)?;
        }
        if put.prev_kv {
            auth.check_access(user, KvAccess::Read, &put.key, &NO_END)?;
        }
        Ok(())
    }

    fn permits_lease(&self, user: &KvUser, access: KvAccess, lease: i64) -> Result<(), No> {
        let auth = self.auth();
        self.lease_keys(lease)
            .try_for_each(|key| auth.check_access(user, access, key, &NO_END))
    }
}

#[cfg(test)]
#[path = "permit_tests.rs"]
mod tests;
