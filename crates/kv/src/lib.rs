//! The replicated state behind etcd's API: keys with their versions, leases, users and roles, alarms and
//! pending members. The crate uses no clock, randomness, threads, files or network.
//!
//! - `txn` and `command` define the requests and their results, and `stored` their stored form.
//! - `store` keeps the keys, their versions and the leases, and `auth` the users and roles.
//! - `read` serves reads, and `permission` checks what a user may do.
//! - `apply` executes commands, through [`KvStore::apply`].

mod alarm;
mod apply;
mod audit;
mod auth;
mod command;
mod import;
mod pending_member;
mod permission;
mod read;
mod rejection;
mod store;
mod stored;
mod txn;

pub use alarm::{KvAlarm, KvAlarmKind, active_alarms};
pub use apply::txn::read_txn;
pub use audit::audit_rows;
pub use auth::row::{KvAccess, KvPassword, KvPasswordKind, KvPermission, KvSigningKey, KvUser};
pub use auth::{KV_ROOT, KvAuth, KvCaller};
pub use command::{KvAuthChange, KvCommand, KvReply};
pub use import::KvImport;
pub use pending_member::{NewMember, PendingMember, pending_members};
pub use permission::KvRequirement;
pub use read::cost::KvCost;
pub use read::hash::KvHash;
pub use read::rebuild::rebuild_rows;
pub use rejection::{KvAuthError, KvRejection};
pub use store::KvStore;
pub use store::lease::{KvGrant, KvLease, KvLeaseEvent, KvLeases};
pub use txn::{
    KV_NESTING_MAX, KeyRow, KvCompare, KvDelete, KvOp, KvOperand, KvPut, KvRange, KvRangeResult, KvRelation,
    KvResult, KvResultKind, KvSortOrder, KvSortTarget, KvTxn, KvTxnReply, KvTxnResult,
};
