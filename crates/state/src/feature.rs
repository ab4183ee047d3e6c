//! Feature levels, which keep replicas of different releases in agreement.
//!
//! Every replica executes each command, so during a rolling upgrade two releases must reach the same result.
//! Each new behaviour therefore gets a new level. A binary supports all levels up to its own, and uses a
//! behaviour only after the replicated level has been raised, which the leader proposes once every member
//! supports it. The level never falls, because commands applied under it cannot be undone.

/// The level of a new cluster's first entry: the catalog, sessions, id allocation and request deduplication.
pub const FEATURE_LEVEL_FIRST: u32 = 1;

/// Adds etcd's keys.
pub const KV: u32 = 2;

/// Adds etcd's leases.
pub const KV_LEASES: u32 = 3;

/// Adds etcd's users and roles, and commands on behalf of a user.
pub const KV_AUTH: u32 = 4;

/// Adds timestamps, and the assignment of work (channels, segments, loading and indexes) to workers.
pub const WORK: u32 = 5;

/// Makes the balancing weight of a segment on a query node depend on its size.
pub const SEGMENT_SIZES: u32 = 6;

/// Stores each row version once in a snapshot: a change refers to its previous row instead of repeating it.
pub const DEDUPLICATED_SNAPSHOT_ROWS: u32 = 7;

/// Omits large ranges and previous values from the result that is cached for a retried etcd transaction.
pub const BOUNDED_RESULTS: u32 = 8;

/// Adds etcd's alarms, members that are added before they start, bcrypt hashes and imports from etcd.
pub const ETCD_OPERATIONS: u32 = 9;

/// Adds leader elections for external services.
pub const ROLES: u32 = 10;

/// Adds etcd writes that require leases, and the leases of fenced programs.
pub const FENCED_WRITES: u32 = 11;

/// Keeps the file names of dropped index builds for a garbage collector.
pub const DROPPED_INDEXES: u32 = 11;

/// Makes the fencing tokens of roles follow the leader's wall clock instead of log time.
pub const WALL_CLOCK_TOKENS: u32 = 11;

/// Tells sick workers from bad work, and gives assignments a deadline.
pub const WORKER_HEALTH: u32 = 11;

/// Adds pools, strict workers and the fencing tokens of assignments.
pub const POOLS: u32 = 12;

/// Failed index builds that are not set aside can be retried.
pub const BUILD_RETRIES: u32 = 12;

/// The wait before a purge continues across restarts.
pub const PURGE_WAIT: u32 = 12;

/// Raises epochs after a restore, a recovery or a fork.
pub const RESTORED_EPOCHS: u32 = 12;

/// Forgets failures only after a lasting run, finds items that crash workers, and adds the policies of pools.
pub const LASTING_RUNS: u32 = 13;

/// Prepared copies of the items of pools.
pub const STANDBYS: u32 = 13;

/// Adds the transactions of embedding programs, which check whole ranges and can change pools.
pub const CHECKED_TXNS: u32 = 13;

/// The weight of a pool's item can change without a put.
pub const ITEM_WEIGHTS: u32 = 13;

/// Raises ids after a restore, a recovery or a fork.
pub const RESTORED_IDS: u32 = 13;

/// A crash only adds to the counts of its items, and the leader logs its verdicts as commands.
pub const CRASH_COUNTS: u32 = 14;

/// A new payload can be a prepared move, and a promoted copy that hangs gives way to another.
pub const PREPARED_UPDATES: u32 = 14;

/// Changes no command. It shows that every replica has had `require_permissions` true by default.
pub const PERMISSIONS_BY_DEFAULT: u32 = 15;

/// The items of a pool's worker that keeps a deadline wait for it, as those of a strict worker do, unless it has crashed.
pub const WORKER_DEADLINES: u32 = 15;

/// A restore, a recovery or a fork leaves a mark, which raises the revisions. The mark starts the new cluster's log,
/// so it is applied at whichever level the old cluster had.
pub const RESTORE_MARK: u32 = 15;

/// A transaction can require the owner of a pool's item, and set the item's value.
pub const OWNER_CHECKS_AND_VALUES: u32 = 15;

/// An item that fails after it was ready is retried within a second, however long that goes on.
pub const QUICK_RETRIES: u32 = 15;

/// A put of a pool's item can leave its payload or its weight as it is.
pub const ITEM_PATCHES: u32 = 16;

/// A pool's item can have a target.
pub const ITEM_TARGETS: u32 = 16;

/// The lowest level at which a leader serves. The levels below it exist only to replay old logs.
pub const FEATURE_LEVEL_MIN: u32 = 15;

/// The highest level that this binary supports.
pub const FEATURE_LEVEL_MAX: u32 = 16;
