//! Feature levels, which keep replicas of different releases in agreement.
//!
//! Every replica executes each command, so during a rolling upgrade two releases must reach the same result.
//! Each new behaviour therefore gets a new level. A binary supports all levels up to its own, and uses a
//! behaviour only after the replicated level has been raised, which the leader proposes once every member
//! supports it. The level never falls, because commands applied under it cannot be undone.
//!
//! Levels:
//! - 1: the catalog, sessions, ids and clients.
//! - 2: etcd's keys.
//! - 3: etcd's leases.
//! - 4: etcd's users and roles.
//! - 5: assignments for workers (channels, segments, loading and indexes), and timestamps.
//! - 6: the weight of a segment on a query node depends on its size.
//! - 7: a snapshot stores each version of a repeatedly overwritten row once, not twice.
//! - 8: the size of an etcd transaction's cached result is limited.
//! - 9: etcd's alarms, and members that are added before they start.
//! - 10: role elections.

/// The level of a new cluster's first entry.
pub const FEATURE_LEVEL_FIRST: u32 = 1;

/// Adds etcd's keys.
pub const KV: u32 = 2;

/// Adds etcd's leases.
pub const KV_LEASES: u32 = 3;

/// Adds etcd's users and roles, and commands on behalf of a user.
pub const KV_AUTH: u32 = 4;

/// Adds assignments for workers.
pub const WORK: u32 = 5;

/// Makes the weight of a segment depend on its size.
pub const SEGMENT_SIZES: u32 = 6;

/// Stores each row version once in a snapshot: a change refers to its previous row instead of repeating it.
pub const ROWS_ONCE: u32 = 7;

/// Leaves large ranges and previous values out of the result of a transaction.
pub const BOUNDED_RESULTS: u32 = 8;

/// Adds alarms, pending members, bcrypt hashes and states imported from etcd.
pub const ETCD_OPERATIONS: u32 = 9;

/// Adds role elections.
pub const ROLES: u32 = 10;

/// The highest level that this binary supports.
pub const FEATURE_LEVEL_MAX: u32 = ROLES;
