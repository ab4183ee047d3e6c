//! Permission checks.
//!
//! A check uses the state that it is given. The API layer checks a request before proposing it, to keep
//! denied requests out of the log. The state machine checks again when it applies the entry, and that check
//! decides. A transaction is checked as a whole before any of it is evaluated, including both branches and
//! all nested transactions. Authentication happens in the API layer.

#[cfg(test)]
mod tests;

use bytes::Bytes;

use crate::auth::ranges::{self, End};
use crate::auth::row::{KvAccess, KvUser};
use crate::auth::{KV_ROOT, KvCaller, require};
use crate::rejection::KvAuthError;
use crate::store::KvStore;
use crate::txn::{KvOp, KvPut, KvTxn};

/// The permission that a request needs.
#[derive(Debug, Clone, Copy)]
pub enum KvRequirement<'a> {
    /// Any authenticated user may make the request.
    Authenticated,
    /// The root role.
    Root,
    /// Read access to a range.
    Read {
        /// The first key.
        key: &'a Bytes,
        /// The end of the range, as in etcd.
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

/// The empty `range_end`, which selects a single key.
static SINGLE_KEY: Bytes = Bytes::new();

impl KvStore {
    /// Checks that `caller` has the permission. Every request is allowed while authentication is disabled.
    pub fn permits(
        &self,
        caller: Option<&KvCaller>,
        requirement: &KvRequirement<'_>,
    ) -> Result<(), KvAuthError> {
        let auth = self.auth();
        if !auth.is_on() {
            return Ok(());
        }
        let caller = caller.ok_or(KvAuthError::UserEmpty)?;
        let user = auth.current_user(caller).ok_or(KvAuthError::OldRevision)?;
        if user.has_role(KV_ROOT) {
            return Ok(());
        }
        match *requirement {
            KvRequirement::Authenticated => Ok(()),
            KvRequirement::Root => Err(KvAuthError::PermissionDenied),
            KvRequirement::Read { key, range_end } => auth.check_access(user, KvAccess::Read, key, range_end),
            KvRequirement::Txn(txn) => self.permits_txn(user, txn),
            KvRequirement::WriteLease(lease) => self.permits_lease(user, KvAccess::Write, lease),
            KvRequirement::ReadLease(lease) => self.permits_lease(user, KvAccess::Read, lease),
            KvRequirement::ReadLeases => {
                let mut keys = self.leased_keys();
                keys.try_for_each(|key| auth.check_access(user, KvAccess::Read, key, &SINGLE_KEY))
            }
            KvRequirement::User(name) => require(caller.user == name),
            KvRequirement::Role(role) => require(user.has_role(role)),
        }
    }

    fn permits_txn(&self, user: &KvUser, txn: &KvTxn) -> Result<(), KvAuthError> {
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
    fn permits_put(&self, user: &KvUser, put: &KvPut) -> Result<(), KvAuthError> {
        let auth = self.auth();
        auth.check_access(user, KvAccess::Write, &put.key, &SINGLE_KEY)?;
        if put.lease != 0 {
            self.permits_lease(user, KvAccess::Write, put.lease)?;
        }
        if put.prev_kv {
            auth.check_access(user, KvAccess::Read, &put.key, &SINGLE_KEY)?;
        }
        Ok(())
    }

    /// Checks every key of the lease. One step passes all keys within a permitted range.
    fn permits_lease(&self, user: &KvUser, access: KvAccess, lease: i64) -> Result<(), KvAuthError> {
        let mut from: &[u8] = &[];
        while let Some(key) = self.first_lease_key_from(lease, from) {
            match ranges::reach(self.auth().ranges_of(user, access), key) {
                Some(End::Before(end)) => from = end,
                Some(End::Unbounded) => break,
                None => return Err(KvAuthError::PermissionDenied),
            }
        }
        Ok(())
    }
}
