//! The commands of the etcd store, and their results.

use bytes::Bytes;
use quorate_state::feature;
use quorate_types::{NodeId, Revision};

use crate::alarm::KvAlarm;
use crate::auth::row::{KvPassword, KvPasswordKind, KvPermission, KvSigningKey};
use crate::pending_member::NewMember;
use crate::permission::KvRequirement;
use crate::store::lease::KvGrant;
use crate::txn::{KvTxn, KvTxnReply};

/// A proposed change to the etcd store.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum KvCommand {
    /// Runs an etcd transaction.
    Txn(KvTxn),
    /// Grants an etcd lease.
    GrantLease {
        /// The lease id, chosen by the client or by the replica that received the request; never 0.
        lease: i64,
        /// The TTL in seconds.
        ttl_s: u64,
    },
    /// Grants a lease that can also be renewed with a secret instead of a login.
    GrantFencedLease {
        lease: i64,
        ttl_s: u64,
        secret_hash: u64,
    },
    /// Revokes an etcd lease and deletes its keys.
    RevokeLease { lease: i64 },
    /// Ends the etcd leases that expired at the leader, and deletes the keys of each in a separate revision.
    ExpireLeases {
        /// The expired leases. Those that have since ended or been granted again are skipped.
        grants: Vec<KvGrant>,
    },
    /// Compacts the history of the etcd keys.
    Compact {
        /// The oldest revision that can still be read.
        revision: u64,
    },
    /// Changes etcd's users and roles.
    Auth(KvAuthChange),
    /// Raises or clears an alarm of the etcd API.
    SetAlarm {
        alarm: KvAlarm,
        /// True raises the alarm, and false clears it.
        active: bool,
    },
    /// Lets a replica join, and reserves its node id.
    AddPendingMember(NewMember),
    /// Changes the peer address of a member that has not started.
    MovePendingMember { node: NodeId, peer_address: String },
    /// Removes a pending member. Only the leader's membership task proposes this, to avoid racing a join.
    RemovePendingMember { node: NodeId },
}

impl KvCommand {
    /// The permission that the command needs; `None` for an internal command.
    pub fn requirement(&self) -> Option<KvRequirement<'_>> {
        match self {
            Self::Txn(txn) => Some(KvRequirement::Txn(txn)),
            Self::GrantLease { .. } | Self::GrantFencedLease { .. } => Some(KvRequirement::Authenticated),
            Self::RevokeLease { lease } => Some(KvRequirement::WriteLease(*lease)),
            // A replica proposes `InitSigningKey` during the first login, before any token can exist.
            Self::Auth(KvAuthChange::InitSigningKey { .. }) => None,
            Self::Auth(_) => Some(KvRequirement::Root),
            _ => None,
        }
    }

    /// Whether the command can grow the store, by putting a key or granting a lease.
    pub fn grows_store(&self) -> bool {
        match self {
            Self::Txn(txn) => txn.has_put(),
            Self::GrantLease { .. } | Self::GrantFencedLease { .. } => true,
            _ => false,
        }
    }

    /// Whether the command can take long to apply.
    pub fn is_bulk(&self) -> bool {
        match self {
            Self::Txn(txn) => txn.is_bulk(),
            Self::Compact { .. } | Self::RevokeLease { .. } => true,
            Self::ExpireLeases { grants } => !grants.is_empty(),
            _ => false,
        }
    }

    /// The feature level (like etcd's cluster version) that the command needs.
    pub fn feature_level(&self) -> u32 {
        match self {
            Self::Txn(_) | Self::Compact { .. } => feature::KV,
            Self::GrantLease { .. } | Self::RevokeLease { .. } | Self::ExpireLeases { .. } => {
                feature::KV_LEASES
            }
            Self::Auth(
                KvAuthChange::AddUser {
                    password: Some(password),
                    ..
                }
                | KvAuthChange::ChangePassword {
                    password: Some(password),
                    ..
                },
            ) if password.kind == KvPasswordKind::Bcrypt => feature::ETCD_OPERATIONS,
            Self::Auth(KvAuthChange::InitSigningKey { .. })
            | Self::SetAlarm { .. }
            | Self::AddPendingMember(_)
            | Self::MovePendingMember { .. }
            | Self::RemovePendingMember { .. } => feature::ETCD_OPERATIONS,
            Self::Auth(_) => feature::KV_AUTH,
            Self::GrantFencedLease { .. } => feature::FENCED_WRITES,
        }
    }
}

/// A change to etcd's users, roles or auth settings.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum KvAuthChange {
    Enable {
        /// A new random signing key, which the proposer generates.
        signing_key: KvSigningKey,
    },
    Disable,
    AddUser {
        name: String,
        /// Whether password login is disabled for this user.
        no_password: bool,
        /// If it is `None`, no password matches.
        password: Option<KvPassword>,
    },
    DeleteUser {
        name: String,
    },
    ChangePassword {
        name: String,
        /// If it is `None`, no password matches.
        password: Option<KvPassword>,
    },
    GrantRole {
        user: String,
        role: String,
    },
    RevokeRole {
        user: String,
        role: String,
    },
    AddRole {
        name: String,
    },
    DeleteRole {
        name: String,
    },
    GrantPermission {
        role: String,
        /// `None` is rejected when the command is applied, so that errors are reported in etcd's order.
        permission: Option<KvPermission>,
    },
    RevokePermission {
        role: String,
        key: Bytes,
        range_end: Bytes,
    },
    /// Sets the key that signs tokens, unless there is one. A state imported from etcd has none.
    InitSigningKey {
        /// 32 random bytes.
        signing_key: KvSigningKey,
    },
}

/// The result of an accepted command.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum KvReply {
    Txn(KvTxnReply),
    /// The oldest revision that can be read now.
    Compacted {
        revision: u64,
    },
    /// `revision` is the store's revision, which a grant does not change.
    LeaseGranted {
        revision: Revision,
    },
    /// `revision` is the store's revision after the revocation.
    LeaseRevoked {
        revision: Revision,
    },
    /// `revision` is the store's revision, which a change to users or roles does not affect.
    AuthChanged {
        revision: Revision,
    },
    AlarmSet {
        was_active: bool,
    },
    PendingMemberChanged {
        node: NodeId,
        /// Whether the member was pending before the command.
        existed: bool,
    },
    /// `count` is the number of leases that the command expired.
    LeasesExpired {
        count: u64,
    },
}
