//! The commands that change the state, with the stored form, the feature level and the handler of each.
//!
//! A command whose arguments are plain strings and numbers uses its stored message as it is. An empty
//! database name means the default database.

use bytes::Bytes;
use quorate_format::v1;
use quorate_format::v1::entry::Command as StoredCommand;
use quorate_types::{ClientId, Epoch, Index, NodeId};

use crate::clients::IdleClient;
use crate::domain::alarm::KvAlarm;
use crate::domain::data::DataCommand;
use crate::domain::index::IndexCommand;
use crate::domain::kv::KvTxn;
use crate::domain::pending_member::NewMember;
use crate::domain::query::QueryCommand;
use crate::domain::role::{ExpireRoleCandidate, RoleHeartbeat, TransferRole};
use crate::domain::root::{ConsistencyLevel, Properties, Schema, alias, collection, database, partition};
use crate::domain::session::Worker;
use crate::domain::{alarm, data, id, index, kv, pending_member, query, role, session, timestamp};
use crate::feature::{self, FEATURE_LEVEL_MAX};
use crate::object_id::LeaseId;
use crate::reply::{Outcome, Reply};
use crate::stored::{Stored, stored_as_is, stored_enum, stored_struct};
use crate::txn::Txn;
use crate::user::{KvCaller, KvGrant, KvNeed, KvPassword, KvPasswordKind, KvPermission, KvSecret};
use crate::work::{self, WorkCommand};
use crate::{entry, lease};

pub use quorate_format::v1::{
    AllocId, AlterAlias, AlterCollection, AlterDatabase, CreateAlias, CreateDatabase, CreatePartition,
    DropAlias, DropCollection, DropDatabase, DropPartition, RenameCollection,
};

/// A proposed change to the state. Reads never enter the log.
#[derive(Debug, Clone, PartialEq)]
pub enum Command {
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
    /// Opens a worker's session and fences its predecessor.
    OpenSession(OpenSession),
    /// Closes a session.
    CloseSession(CloseSession),
    /// Ends the sessions whose leases expired at the leader.
    ExpireLeases {
        /// Unknown ids are skipped.
        ids: Vec<LeaseId>,
    },
    /// Registers a client, so that its writes can be deduplicated by request id.
    RegisterClient {
        /// Chosen at random by the client.
        client: ClientId,
    },
    /// Evicts idle clients.
    EvictClients {
        /// Clients that have written since the leader selected them are kept.
        clients: Vec<IdleClient>,
    },
    /// Raises the feature level.
    RaiseFeatureLevel {
        /// The new level.
        level: u32,
    },
    /// Runs an etcd transaction.
    Kv(KvTxn),
    /// Grants an etcd lease.
    GrantKvLease {
        /// The lease id, chosen by the client or by the replica that received the request; never 0.
        lease: i64,
        /// The TTL in seconds.
        ttl_s: u64,
    },
    /// Revokes an etcd lease and deletes its keys.
    RevokeKvLease {
        /// The lease id.
        lease: i64,
    },
    /// Ends the etcd leases that expired at the leader, and deletes the keys of each in a separate revision.
    ExpireKvLeases {
        /// Leases that have since ended or been granted again are skipped.
        grants: Vec<KvGrant>,
    },
    /// Compacts the history of the etcd keys.
    CompactKv {
        /// The oldest revision that can still be read.
        revision: u64,
    },
    /// Changes etcd's users and roles.
    KvAuth(KvAuthChange),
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
    /// Raises or clears an alarm of the etcd API.
    SetKvAlarm {
        /// The alarm.
        alarm: KvAlarm,
        /// True raises it, false clears it.
        active: bool,
    },
    /// Lets a replica join, and reserves its node id.
    AddPendingMember(NewMember),
    /// Changes the peer address of a member that has not started.
    MovePendingMember {
        /// Its node id.
        node: NodeId,
        /// Its new peer address.
        peer_address: String,
    },
    /// Removes a pending member. Only the leader's membership task proposes this, so that it cannot race with
    /// a join.
    RemovePendingMember {
        /// Its node id.
        node: NodeId,
    },
    /// Registers a candidate for a role, keeps it alive, and acquires, renews or releases the role.
    RoleHeartbeat(RoleHeartbeat),
    /// Asks a role's holder to stop.
    TransferRole(TransferRole),
    /// Removes a candidate that expired at the leader, and ends its grant.
    ExpireRoleCandidate(ExpireRoleCandidate),
    /// Runs a command on behalf of an etcd user, whose permissions are checked when it is applied.
    By(KvCaller, Box<Command>),
}

/// A change to etcd's users, roles or auth settings.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum KvAuthChange {
    Enable {
        /// A new random secret, which the proposer generates.
        secret: KvSecret,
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
        /// `None` is rejected when the command is applied, so that errors keep their order of precedence.
        permission: Option<KvPermission>,
    },
    RevokePermission {
        role: String,
        key: Bytes,
        range_end: Bytes,
    },
    /// Sets the secret that signs tokens, unless there is one. A state imported from etcd has none.
    InitSecret {
        /// 32 random bytes.
        secret: KvSecret,
    },
}

/// Identifies one write of one client, so that it is applied at most once however often it is proposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestId {
    /// A registered client.
    pub client: ClientId,
    /// The client's sequence number for the write, starting at 1.
    pub sequence: u64,
    /// The client has received the results of all requests below this sequence number.
    pub floor: u64,
}

/// The arguments of [`Command::CreateCollection`].
#[derive(Debug, Clone, PartialEq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct CreateCollection {
    pub database: String,
    pub name: String,
    pub description: String,
    /// Field ids are ignored, because the state machine assigns them.
    pub schema: Schema,
    /// 0 means one.
    pub shards: u32,
    pub consistency_level: ConsistencyLevel,
    pub properties: Properties,
    /// Allowed only with a partition key, where 0 means 16.
    pub partitions: u32,
}

impl CreateCollection {
    /// A collection with defaults for all but its name and schema.
    #[must_use]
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

/// The arguments of [`Command::OpenSession`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct OpenSession {
    pub worker: Worker,
    pub ttl_ms: u64,
}

/// The arguments of [`Command::CloseSession`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct CloseSession {
    pub session: LeaseId,
    pub epoch: Epoch,
}

impl Command {
    /// Encodes a log entry: the command, the proposer's clock and an optional request id. The proposer must
    /// check that the entry is not too large for the log.
    #[must_use]
    pub fn encode(&self, stamp_ms: u64, request: Option<RequestId>) -> Bytes {
        entry::encode(self, stamp_ms, request)
    }

    /// Decodes what [`Self::encode`] wrote, except for the timestamp. Returns `None` if the bytes are invalid
    /// or this build cannot apply them. In the log, such an entry would stop the replica.
    #[must_use]
    pub fn decode(entry: &[u8]) -> Option<(Self, Option<RequestId>)> {
        let entry = entry::decode(Index(0), entry, FEATURE_LEVEL_MAX).ok()?;
        let raises_too_far =
            matches!(entry.command, Self::RaiseFeatureLevel { level } if level > FEATURE_LEVEL_MAX);
        (!raises_too_far).then_some((entry.command, entry.request))
    }

    /// The etcd permission that the command needs. `None` for coordinator commands and for internal ones.
    #[must_use]
    pub fn need(&self) -> Option<KvNeed<'_>> {
        match self {
            Self::Kv(txn) => Some(KvNeed::Txn(txn)),
            Self::GrantKvLease { .. } => Some(KvNeed::Known),
            Self::RevokeKvLease { lease } => Some(KvNeed::WriteLease(*lease)),
            // A replica proposes it during the first login, before any token can exist.
            Self::KvAuth(KvAuthChange::InitSecret { .. }) => None,
            Self::KvAuth(_) => Some(KvNeed::Root),
            Self::By(_, command) => command.need(),
            _ => None,
        }
    }

    /// Whether the command can grow the etcd store, by putting a key or granting a lease.
    #[must_use]
    pub fn grows_kv(&self) -> bool {
        match self {
            Self::Kv(txn) => txn.puts(),
            Self::GrantKvLease { .. } => true,
            Self::By(_, command) => command.grows_kv(),
            _ => false,
        }
    }

    /// The feature level that the command needs.
    pub(crate) fn feature_level(&self) -> u32 {
        match self {
            Self::Work(_)
            | Self::Data(_)
            | Self::Query(_)
            | Self::Index(_)
            | Self::ReserveTimestamps { .. } => feature::WORK,
            Self::RoleHeartbeat(_) | Self::TransferRole(_) | Self::ExpireRoleCandidate(_) => feature::ROLES,
            Self::SetKvAlarm { .. }
            | Self::AddPendingMember(_)
            | Self::MovePendingMember { .. }
            | Self::RemovePendingMember { .. } => feature::ETCD_OPERATIONS,
            Self::KvAuth(KvAuthChange::InitSecret { .. }) => feature::ETCD_OPERATIONS,
            Self::KvAuth(
                KvAuthChange::AddUser {
                    password: Some(password),
                    ..
                }
                | KvAuthChange::ChangePassword {
                    password: Some(password),
                    ..
                },
            ) if password.kind == KvPasswordKind::Bcrypt => feature::ETCD_OPERATIONS,
            Self::KvAuth(_) => feature::KV_AUTH,
            Self::By(_, command) => command.feature_level().max(feature::KV_AUTH),
            Self::Kv(_) | Self::CompactKv { .. } => feature::KV,
            Self::GrantKvLease { .. } | Self::RevokeKvLease { .. } | Self::ExpireKvLeases { .. } => {
                feature::KV_LEASES
            }
            _ => feature::FEATURE_LEVEL_FIRST,
        }
    }
}

/// Checks permissions and alarms, and then runs the handler of the command.
pub(crate) fn decide(txn: &mut Txn<'_>, caller: Option<&KvCaller>, command: &Command) -> Outcome {
    if !matches!(command, Command::By(..)) {
        kv::check_permission(txn, caller, command)?;
        alarm::permit(txn, command)?;
    }
    match command {
        Command::CreateDatabase(command) => database::create(txn, command),
        Command::DropDatabase(command) => database::drop_database(txn, command),
        Command::AlterDatabase(command) => database::alter(txn, command),
        Command::CreateCollection(command) => collection::create(txn, command),
        Command::DropCollection(command) => collection::drop_collection(txn, command),
        Command::AlterCollection(command) => collection::alter(txn, command),
        Command::RenameCollection(command) => collection::rename(txn, command),
        Command::CreatePartition(command) => partition::create(txn, command),
        Command::DropPartition(command) => partition::drop_partition(txn, command),
        Command::CreateAlias(command) => alias::create(txn, command),
        Command::DropAlias(command) => alias::drop_alias(txn, command),
        Command::AlterAlias(command) => alias::alter(txn, command),
        Command::AllocId(command) => id::allocate(txn, command),
        Command::OpenSession(command) => session::open(txn, command),
        Command::CloseSession(command) => session::close(txn, command),
        Command::ExpireLeases { ids } => lease::expire(txn, ids),
        Command::RaiseFeatureLevel { level } => feature::raise(txn, *level),
        Command::RegisterClient { client } => {
            let log_time = txn.log_time;
            txn.clients().register(*client, log_time)
        }
        Command::EvictClients { clients } => txn.clients().evict(clients),
        Command::Kv(command) => kv::run(txn, command),
        Command::CompactKv { revision } => kv::compact(txn, *revision),
        Command::GrantKvLease { lease, ttl_s } => kv::grant(txn, *lease, *ttl_s),
        Command::RevokeKvLease { lease } => kv::revoke(txn, *lease),
        Command::ExpireKvLeases { grants } => kv::expire(txn, grants),
        Command::KvAuth(change) => kv::change_auth(txn, change),
        Command::Work(command) => work::decide(txn, command).map(Reply::Work),
        Command::Query(command) => query::decide(txn, command).map(Reply::Query),
        Command::Data(command) => data::decide(txn, command).map(Reply::Data),
        Command::Index(command) => index::decide(txn, command).map(Reply::Index),
        Command::ReserveTimestamps { until_ms } => timestamp::reserve(txn, *until_ms),
        Command::SetKvAlarm { alarm, active } => alarm::set(txn, *alarm, *active),
        Command::AddPendingMember(new) => pending_member::add(txn, new),
        Command::MovePendingMember { node, peer_address } => {
            Ok(pending_member::relocate(txn, *node, peer_address))
        }
        Command::RemovePendingMember { node } => Ok(pending_member::remove(txn, *node)),
        Command::RoleHeartbeat(heartbeat) => role::heartbeat(txn, heartbeat).map(Reply::Role),
        Command::TransferRole(transfer) => role::transfer(txn, transfer).map(Reply::Role),
        Command::ExpireRoleCandidate(expiry) => Ok(Reply::Role(role::expire(txn, expiry))),
        Command::By(caller, command) => decide(txn, Some(caller), command),
    }
}

stored_enum! {
    Command <=> StoredCommand {
        CreateDatabase(command) <=> CreateDatabase(command);
        DropDatabase(command) <=> DropDatabase(command);
        AlterDatabase(command) <=> AlterDatabase(command);
        CreateCollection(command) <=> CreateCollection(command);
        DropCollection(command) <=> DropCollection(command);
        AlterCollection(command) <=> AlterCollection(command);
        RenameCollection(command) <=> RenameCollection(command);
        CreatePartition(command) <=> CreatePartition(command);
        DropPartition(command) <=> DropPartition(command);
        CreateAlias(command) <=> CreateAlias(command);
        DropAlias(command) <=> DropAlias(command);
        AlterAlias(command) <=> AlterAlias(command);
        AllocId(command) <=> AllocId(command);
        OpenSession(command) <=> OpenSession(command);
        CloseSession(command) <=> CloseSession(command);
        ExpireLeases { ids } <=> ExpireLeases(v1::ExpireLeases { ids });
        RegisterClient { client } <=> RegisterClient(v1::RegisterClient { client });
        EvictClients { clients } <=> EvictClients(v1::EvictClients { clients });
        RaiseFeatureLevel { level } <=> RaiseFeatureLevel(v1::RaiseFeatureLevel { level });
        CompactKv { revision } <=> CompactKv(v1::CompactKv { revision });
        GrantKvLease { lease, ttl_s } <=> GrantKvLease(v1::GrantKvLease { lease, ttl_s });
        RevokeKvLease { lease } <=> RevokeKvLease(v1::RevokeKvLease { lease });
        ExpireKvLeases { grants } <=> ExpireKvLeases(v1::ExpireKvLeases { grants });
        Work(command) <=> Work(v1::WorkCommand { command });
        Query(command) <=> Query(v1::QueryCommand { command });
        Data(command) <=> Data(v1::DataCommand { command });
        Index(command) <=> Index(v1::IndexCommand { command });
        ReserveTimestamps { until_ms } <=> ReserveTimestamps(v1::ReserveTimestamps { until_ms });
        SetKvAlarm { alarm, active } <=> SetKvAlarm(v1::SetKvAlarm { alarm, active });
        AddPendingMember(member) <=> AddPendingMember(member);
        MovePendingMember { node, peer_address } <=> MovePendingMember(v1::MovePendingMember { node, peer_address });
        RemovePendingMember { node } <=> RemovePendingMember(v1::RemovePendingMember { node });
        RoleHeartbeat(command) <=> RoleHeartbeat(command);
        TransferRole(command) <=> TransferRole(command);
        ExpireRoleCandidate(command) <=> ExpireRoleCandidate(command);
    }
    to_stored {
        Self::Kv(txn) => StoredCommand::Kv(kv::txn_to_wire(txn.clone())),
        Self::KvAuth(change) => StoredCommand::KvAuth(kv::auth_to_wire(change.clone())),
        // The entry stores the caller in a field of its own.
        Self::By(_, command) => Stored::<StoredCommand>::to_stored(&**command),
    }
    from_stored {
        StoredCommand::Kv(txn) => Self::Kv(kv::txn_from_wire(txn).ok_or("a transaction")?),
        StoredCommand::KvAuth(change) => Self::KvAuth(kv::auth_from_wire(change).ok_or("a change of users")?),
    }
}

stored_as_is!(
    CreateDatabase,
    DropDatabase,
    AlterDatabase,
    DropCollection,
    AlterCollection,
    RenameCollection,
    CreatePartition,
    DropPartition,
    CreateAlias,
    DropAlias,
    AlterAlias,
    AllocId
);

stored_struct! {
    CreateCollection <=> v1::CreateCollection {
        database, name, description, schema, shards, consistency_level, properties, partitions
    }
    OpenSession <=> v1::OpenSession { worker, ttl_ms }
    CloseSession <=> v1::CloseSession { epoch; session_id: session }
    IdleClient <=> v1::IdleClient { client; last_used_ms: last_used }
    KvGrant <=> v1::KvGrant { lease, granted }
    KvCaller <=> v1::KvCaller { user, revision }
    RequestId <=> v1::RequestId { client, sequence, floor }
}
