//! The replicated state of the coordinator: the catalog, sessions, ids, timestamps, segments, indexes,
//! loaded collections, worker assignments, and leader election for external services (elected roles). The
//! crate uses no clock, randomness, threads, files or network.
//!
//! The modules, in layers. Each layer imports only from the layers listed before it:
//! - `session`, `lease`, `timestamp` and `elected_role` define independent tables.
//! - `work` tracks the assignments of workers.
//! - `vector` stores the vector database's catalog, segments, indexes and loads, and creates their work items.
//! - `pool` stores users' own work items.
//! - `handlers` executes commands across these modules.
//! - [`CoordinatorState`] applies commands, `reads` has its queries, and `audit` validates the stored rows.

mod audit;
mod bulk;
mod command;
mod elected_role;
#[cfg(test)]
mod fixture;
mod growth;
mod handlers;
mod lease;
mod object_id;
mod pool;
mod reads;
mod rejection;
mod reply;
mod resource;
mod segment_state;
mod session;
mod state;
mod timestamp;
mod txn;
mod vector;
mod work;

pub use audit::{audit_rows, count_objects};
pub use command::{
    AllocId, AlterAlias, AlterCollection, AlterDatabase, CloseSession, CoordinatorCommand, CreateAlias,
    CreateCollection, CreateDatabase, CreatePartition, DropAlias, DropCollection, DropDatabase,
    DropPartition, OpenSession, RenameCollection,
};
pub use elected_role::command::{ExpireRoleCandidate, RoleHeartbeat, RoleStatus, TransferRole};
pub use elected_role::election::role_expiry_ms;
pub use elected_role::row::{ElectedRole, RoleCandidate, RoleHolder};
pub use handlers::pool::{check_item_value, check_pool_item};
pub use handlers::target::check_item_target;
pub use lease::Lease;
pub use object_id::{
    CollectionId, DatabaseId, IndexId, LeaseId, PartitionId, QueryReplicaId, SegmentId, WorkerId,
};
pub use pool::command::{PoolChange, PoolCommand, RunReport};
pub use pool::row::{
    ITEM_VALUE_BYTES_MAX, ITEMS_MAX as POOL_ITEMS_MAX, POOL_WEIGHT_MAX, POOLS_MAX, PoolItem,
    TOTAL_BYTES_MAX as POOLS_BYTES_MAX, item_bytes as pool_item_bytes,
};
pub use reads::health::{SetAsideWork, SickWorker};
pub use reads::pools::{PoolSummary, PoolView};
pub use reads::relisted::Relisted;
pub use reads::runs::EndedRun;
pub use reads::transitions::HealthTransition;
pub use reads::worker_updates::WorkerUpdate;
pub use rejection::CoordinatorRejection;
pub use rejection::catalog::{AliasConflict, NameKind, NameViolation, PartitionProtection, SchemaViolation};
pub use rejection::index::{IndexConflict, IndexViolation};
pub use reply::CoordinatorReply;
pub use resource::{Resource, ResourceChange, ResourceKind};
pub use segment_state::SegmentState;
pub use session::{
    DEADLINE_CAPACITY, PREPARES_CAPACITY, REPORTS_TAKEOVER_CAPACITY, STRICT_CAPACITY, Session, Worker,
    WorkerKind,
};
pub use state::CoordinatorState;
pub use txn::ObjectCounts;
pub use vector::catalog::alias::Alias;
pub use vector::catalog::channel::Shard;
pub use vector::catalog::collection::{Collection, ConsistencyLevel};
pub use vector::catalog::database::{DEFAULT_DATABASE, Database};
pub use vector::catalog::partition::{DEFAULT_PARTITION, Partition};
pub use vector::catalog::properties::Properties;
pub use vector::catalog::schema::{DataType, DefaultValue, Field, Schema};
pub use vector::data::binlog::{Binlog, BinlogFile, BinlogKind};
pub use vector::data::checkpoint::Checkpoint;
pub use vector::data::command::{
    AssignedRows, CheckpointUpdate, CompactedSegment, CompleteCompaction, DataCommand, DataReply, RowRequest,
    SaveBinlogPaths, SegmentReport,
};
pub use vector::data::read::{Channel, ChannelState, ChannelWorker, SegmentFilter};
pub use vector::data::segment::Segment;
pub use vector::data::segment_tables::DataSize;
pub use vector::index::build::{IndexOutcome, IndexResult};
pub use vector::index::command::{AlterIndex, CreateIndex, DropIndex, IndexCommand, IndexReply};
pub use vector::index::definition::FieldIndex;
pub use vector::index::dropped::DroppedIndex;
pub use vector::index::progress::{IndexProgress, IndexState, SegmentIndex};
pub use vector::index::rules::{IndexType, MetricType};
pub use vector::query::command::{
    LoadCollection, QueryCommand, QueryReply, ReleaseCollection, TransferNode, TransferReplicas,
};
pub use vector::query::load::{Load, QueryReplica};
pub use vector::query::partitions::LoadedPartitions;
pub use vector::query::read::{LoadProgress, ServedCount, ServedSegment, ShardLeader};
pub use vector::query::resource_group::{BalanceSetting, DEFAULT_RESOURCE_GROUP, ResourceGroup};
pub use vector::query::segment_map::{SegmentLocation, ShardSegment};
pub use work::command::{BuiltIndex, CopyChange, WorkCommand, WorkMove, WorkReply, WorkReport, WorkStatus};
pub use work::copy::{CopyAction, CopyFailures, WorkCopy};
pub use work::crashes::{Crashes, LoadCrashes};
pub use work::drains::{CLIENT_PROCESS_CAPACITY, PROCESS_CAPACITY};
pub use work::failure::{Fault, Retry, WorkFailure, backoff_end};
pub use work::faults::WorkerFaults;
pub use work::item::{WorkItemId, WorkKind};
pub use work::job::{Job, JobKind};
pub use work::leadership::ShardLeadership;
pub use work::policy::{POOL_KIND, POOL_WORKER_KIND, Policy, PolicySettings};
pub use work::progress::WorkerProgress;
pub use work::row::{Assignment, UnassignedWork};
pub use work::state::WorkState;
pub use work::target::ItemTarget;
pub use work::worker::{WorkLoad, WorkerState};
pub use work::worker_health::WorkerHealth;
