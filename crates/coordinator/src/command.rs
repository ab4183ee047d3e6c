//! The coordinator's commands. An empty database name means the default database.

use quorate_format::v1;
use quorate_state::feature::{self, FEATURE_LEVEL_FIRST};
use quorate_state::{stored_messages, stored_struct};
use quorate_types::Epoch;

use crate::elected_role::command::{ExpireRoleCandidate, RoleHeartbeat, TransferRole};
use crate::object_id::LeaseId;
use crate::pool::command::PoolCommand;
use crate::session::Worker;
use crate::vector::catalog::collection::ConsistencyLevel;
use crate::vector::catalog::properties::Properties;
use crate::vector::catalog::schema::Schema;
use crate::vector::data::command::DataCommand;
use crate::vector::index::command::IndexCommand;
use crate::vector::query::command::QueryCommand;
use crate::work::command::WorkCommand;

/// A proposed change to the coordinator's state.
#[derive(Debug, Clone, PartialEq)]
pub enum CoordinatorCommand {
    /// Creates a database.
    CreateDatabase(CreateDatabase),
    /// Drops a database without collections.
    DropDatabase(DropDatabase),
    /// Changes a database's properties.
    AlterDatabase(AlterDatabase),
    /// Creates a collection, with its first partitions and its channels.
    CreateCollection(CreateCollection),
    /// Drops a collection without aliases, with all its partitions.
    DropCollection(DropCollection),
    /// Changes a collection's properties or description.
    AlterCollection(AlterCollection),
    /// Renames a collection, moves it to another database, or both.
    RenameCollection(RenameCollection),
    /// Creates a partition.
    CreatePartition(CreatePartition),
    /// Drops a partition.
    DropPartition(DropPartition),
    /// Creates an alias.
    CreateAlias(CreateAlias),
    /// Drops an alias.
    DropAlias(DropAlias),
    /// Points an alias at another collection.
    AlterAlias(AlterAlias),
    /// Allocates consecutive ids.
    AllocId(AllocId),
    /// Opens a worker's session and ends (fences) the same worker's previous session.
    OpenSession(OpenSession),
    /// Closes a session.
    CloseSession(CloseSession),
    /// Ends the sessions whose leases expired at the leader.
    ExpireLeases {
        /// Unknown ids are skipped.
        ids: Vec<LeaseId>,
    },
    /// Ends a session against its worker's will. An [awaited](crate::Session::is_awaited) worker keeps its work until its
    /// lease expires.
    FenceSession(LeaseId),
    /// Changes a pool.
    Pool(PoolCommand),
    /// Changes the assignment of work to workers.
    Work(WorkCommand),
    /// Changes segments, or channels' checkpoints.
    Data(DataCommand),
    /// Changes loaded collections, their replicas, or resource groups.
    Query(QueryCommand),
    /// Changes the indexes of a collection.
    Index(IndexCommand),
    /// Reserves a time range, so that no other leader allocates timestamps in it.
    ReserveTimestamps {
        /// The first millisecond that is not reserved, Unix time.
        until_ms: u64,
    },
    /// The heartbeat of a candidate for an elected role, which acquires, renews or gives up the role.
    RoleHeartbeat(RoleHeartbeat),
    /// Asks an elected role's holder to stop.
    TransferRole(TransferRole),
    /// Removes a candidate whose TTL ran out at the Raft leader, and takes the role from it if it holds it.
    ExpireRoleCandidate(ExpireRoleCandidate),
}

impl CoordinatorCommand {
    /// The feature level (cluster version) that the command needs.
    pub fn feature_level(&self) -> u32 {
        match self {
            Self::Work(command) => command.feature_level(),
            Self::Pool(command) => command.feature_level(),
            Self::Data(DataCommand::AwaitPurge { .. }) => feature::PURGE_WAIT,
            Self::Data(_) | Self::Query(_) | Self::Index(_) | Self::ReserveTimestamps { .. } => feature::WORK,
            Self::RoleHeartbeat(_) | Self::TransferRole(_) | Self::ExpireRoleCandidate(_) => feature::ROLES,
            Self::FenceSession(_) => feature::POOLS,
            _ => FEATURE_LEVEL_FIRST,
        }
    }
}

stored_messages! {
    /// Creates a database.
    CreateDatabase { name: String, properties: Properties }
    /// Drops a database.
    DropDatabase { name: String }
    /// Sets and removes properties of a database.
    AlterDatabase { name: String, set: Properties, remove: Vec<String> }
    /// Drops a collection. `name` must not be an alias.
    DropCollection { database: String, name: String }
    /// Sets and removes properties of a collection. `None` keeps the description.
    AlterCollection { database: String, name: String, set: Properties, remove: Vec<String>, description: Option<String> }
    /// Renames a collection. `name` must not be an alias. An empty `new_database` keeps the database.
    RenameCollection { database: String, name: String, new_name: String, new_database: String }
    /// Creates a partition.
    CreatePartition { database: String, collection: String, name: String }
    /// Drops a partition.
    DropPartition { database: String, collection: String, name: String }
    /// Creates an alias. `collection` must not be an alias.
    CreateAlias { database: String, collection: String, alias: String }
    /// Drops an alias.
    DropAlias { database: String, alias: String }
    /// Points an alias at `collection`, which must not be an alias.
    AlterAlias { database: String, collection: String, alias: String }
    /// Allocates `count` consecutive ids.
    #[derive(Copy)]
    AllocId { count: u64 }
}

/// The arguments of [`CoordinatorCommand::CreateCollection`].
#[derive(Debug, Clone, PartialEq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct CreateCollection {
    pub database: String,
    pub name: String,
    pub description: String,
    /// Field ids are ignored, because the state machine assigns them.
    pub schema: Schema,
    /// The number of shards; 0 means one.
    pub shards: u32,
    pub consistency_level: ConsistencyLevel,
    pub properties: Properties,
    /// The number of partitions. Allowed only with a partition key, where 0 means 16.
    pub partitions: u32,
}

impl CreateCollection {
    /// A collection with defaults for all but its name and schema.
    pub fn new(name: impl Into<String>, schema: Schema) -> Self {
        Self {
            database: String::new(),
            name: name.into(),
            description: String::new(),
            schema,
            shards: 0,
            consistency_level: ConsistencyLevel::Bounded,
            properties: Properties::new(),
            partitions: 0,
        }
    }
}

/// The arguments of [`CoordinatorCommand::OpenSession`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct OpenSession {
    pub worker: Worker,
    pub ttl_ms: u64,
}

/// The arguments of [`CoordinatorCommand::CloseSession`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct CloseSession {
    pub session: LeaseId,
    pub epoch: Epoch,
}

stored_struct! {
    CreateCollection <=> v1::CreateCollection {
        database, name, description, schema, shards, consistency_level, properties, partitions
    }
    OpenSession <=> v1::OpenSession { worker, ttl_ms }
    CloseSession <=> v1::CloseSession { epoch; session_id: session }
}
