//! Quorate's deterministic state machine: it applies commands, and returns results and row changes.
//!
//! [`Machine::apply`] depends only on the state and the entry, so replicas that apply the same log have the
//! same results, rows and digest. A [`Refusal`] is an ordinary result that rejects a command, while a
//! [`Fault`] stops the replica. The crate uses no clock, randomness, threads, files or network. Time arrives
//! as the timestamp of an entry, and randomness as a field of a command. When a timer expires, the leader
//! proposes a command.
//!
//! The main modules are:
//! - `command` dispatches each command to its handler in `domain`.
//! - `txn` and `table` give handlers access to rows, which `keyspace` stores with their history.
//! - `user` is the etcd store: keys, leases, users and roles.
//! - `work` tracks the assignments of workers.
//! - `clients` deduplicates writes by request id.
//! - `image` serves reads, and `snapshot` writes and restores the whole state.

mod answer;
mod audit;
mod clients;
mod codes;
mod command;
mod digest;
mod domain;
mod entry;
mod fault;
mod feature;
#[cfg(test)]
mod fixture;
mod image;
mod keyspace;
mod lease;
mod machine;
mod object_id;
mod page;
mod refusal;
mod reply;
mod resource;
mod snapshot;
mod state;
mod stored;
mod table;
mod txn;
mod user;
mod work;

pub use answer::{decode as decode_outcome, encode as encode_outcome};
pub use audit::Damage;
pub use clients::IdleClient;
pub use command::*;
pub use domain::alarm::{KvAlarm, KvAlarmKind};
pub use domain::data::{
    AssignedRows, Binlog, BinlogFile, BinlogKind, Channel, ChannelState, ChannelWorker, Checkpoint,
    CompactedSegment, CompleteCompaction, DataCommand, DataReply, DataSize, MovedCheckpoint, SaveBinlogPaths,
    SavedSegment, Segment, SegmentFilter, SegmentState, WantedRows,
};
pub use domain::index::{
    AlterIndex, CreateIndex, DropIndex, FieldIndex, IndexCommand, IndexOutcome, IndexProgress, IndexReply,
    IndexResult, IndexState, IndexType, MetricType, SegmentIndex,
};
pub use domain::kv::{
    KV_NESTING_MAX, KeyRow, KvCompare, KvDelete, KvOp, KvOperand, KvOrder, KvPut, KvRange, KvRanged,
    KvRelation, KvReply, KvResult, KvResultKind, KvTarget, KvTxn, KvTxnResult,
};
pub use domain::pending_member::{NewMember, PendingMember};
pub use domain::query::{
    Balance, DEFAULT_RESOURCE_GROUP, Load, LoadCollection, LoadProgress, LoadedPartitions, Place,
    QueryCommand, QueryReplica, QueryReply, ReleaseCollection, ResourceGroup, Served, ServedSegment,
    ShardLeader, ShardSegment, TransferNode, TransferReplicas,
};
pub use domain::role::{
    ExpireRoleCandidate, Role, RoleCandidate, RoleHeartbeat, RoleHolder, RoleStatus, TransferRole,
    role_expiry_ms,
};
pub use domain::root::{
    Alias, Collection, ConsistencyLevel, DEFAULT_DATABASE, DEFAULT_PARTITION, DataType, Database,
    DefaultValue, Field, Partition, Properties, Schema, Shard,
};
pub use domain::session::{Session, Worker, WorkerKind};
pub use fault::Fault;
pub use feature::{ETCD_OPERATIONS, FEATURE_LEVEL_FIRST, FEATURE_LEVEL_MAX};
pub use image::{Counts, Image, KvImport};
pub use keyspace::{Change, ChangeSet, Compacted, HistoryIter, Row};
pub use lease::Lease;
pub use machine::{Applied, DecodedEntry, Machine, Restorer};
pub use object_id::{
    CollectionId, DatabaseId, IndexId, LeaseId, PartitionId, QueryReplicaId, SegmentId, WorkerId,
};
pub use page::{Page, PageRequest};
pub use refusal::{
    AliasConflict, FixedPartition, IndexConflict, IndexRule, KvAuthRule, NAME_SHOWN_BYTES_MAX, NameKind,
    NameRule, ParameterRule, Refusal, SchemaRule, ShapeRule,
};
pub use reply::{Outcome, Reply};
pub use resource::{Resource, ResourceKind};
pub use snapshot::RestoreError;
pub use user::{
    KV_ROOT, KvAccess, KvAuth, KvCaller, KvCost, KvGrant, KvHash, KvLease, KvLeaseNews, KvLeases, KvNeed,
    KvPassword, KvPasswordKind, KvPermission, KvSecret, KvUser,
};
pub use work::{
    Assignment, BuiltIndex, Chore, ChoreKind, FreeWork, Holding, Said, ShardLeadership, Work, WorkCommand,
    WorkKind, WorkLoad, WorkMove, WorkNews, WorkReply, WorkReport, WorkerState,
};
