//! The commands that change the state, with their stored protobuf form and the feature level (like etcd's
//! cluster version) that each needs.

use quorate_coordinator::{
    AllocId, AlterAlias, AlterCollection, AlterDatabase, CloseSession, CoordinatorCommand, CreateAlias,
    CreateCollection, CreateDatabase, CreatePartition, DataCommand, DropAlias, DropCollection, DropDatabase,
    DropPartition, ExpireRoleCandidate, IndexCommand, OpenSession, PoolCommand, QueryCommand,
    RenameCollection, RoleHeartbeat, TransferRole, WorkCommand,
};
use quorate_format::v1;
use quorate_format::v1::entry::Command as StoredCommand;
use quorate_kv::{KvAuthChange, KvCaller, KvCommand, KvTxn, NewMember};
use quorate_state::feature::{self, FEATURE_LEVEL_FIRST};
use quorate_state::stored::Stored;
use quorate_state::stored_enum;
use quorate_types::ClientId;

use crate::clients::IdleClient;
use crate::transaction::CheckedTxn;

/// A proposed change to the state. Reads never enter the log.
#[derive(Debug, Clone, PartialEq)]
pub enum Command {
    /// Changes the etcd store.
    Kv(KvCommand),
    /// Changes the coordinator's state.
    Coordinator(CoordinatorCommand),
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
    /// Starts the log of a restored, recovered or forked cluster. It raises the revisions above those of the old
    /// cluster, and compacts the histories.
    MarkRestored {
        /// The wall clock.
        unix_ms: u64,
        /// Leaves the revisions and the histories as they are.
        keep_history: bool,
    },
    /// Runs a command on behalf of an etcd user, whose permissions are checked when it is applied.
    AsUser(KvCaller, Box<Command>),
    /// Runs a command only if all these etcd leases exist. It may contain [`Self::AsUser`], but not the reverse.
    RequireLeases(Vec<i64>, Box<Command>),
    /// Commits the transaction of an embedding program.
    CheckedTxn(CheckedTxn),
}

impl Command {
    /// The command for the etcd store, whether or not it is on behalf of a user.
    pub fn as_kv(&self) -> Option<&KvCommand> {
        match self {
            Self::Kv(command) => Some(command),
            Self::AsUser(_, command) | Self::RequireLeases(_, command) => command.as_kv(),
            _ => None,
        }
    }

    /// Whether the command adds data for a client, so that a replica that is short of memory rejects it.
    pub fn grows_state(&self) -> bool {
        match self {
            Self::Kv(command) => command.grows_store(),
            Self::CheckedTxn(txn) => txn.grows_state(),
            Self::Coordinator(command) => command.grows_state(),
            Self::AsUser(_, command) | Self::RequireLeases(_, command) => command.grows_state(),
            Self::RegisterClient { .. }
            | Self::EvictClients { .. }
            | Self::RaiseFeatureLevel { .. }
            | Self::MarkRestored { .. } => false,
        }
    }

    /// Whether the command can take long to apply.
    pub(crate) fn is_bulk(&self) -> bool {
        match self {
            Self::Kv(command) => command.is_bulk(),
            Self::CheckedTxn(txn) => txn.is_bulk(),
            Self::Coordinator(command) => command.is_bulk(),
            Self::AsUser(_, command) | Self::RequireLeases(_, command) => command.is_bulk(),
            Self::EvictClients { .. } | Self::MarkRestored { .. } => true,
            Self::RegisterClient { .. } | Self::RaiseFeatureLevel { .. } => false,
        }
    }

    /// The feature level that the command needs.
    pub fn feature_level(&self) -> u32 {
        match self {
            Self::Kv(command) => command.feature_level(),
            Self::CheckedTxn(txn) => txn.feature_level(),
            Self::MarkRestored { .. } => feature::RESTORE_MARK,
            Self::Coordinator(command) => command.feature_level(),
            Self::AsUser(_, command) => command.feature_level().max(feature::KV_AUTH),
            Self::RequireLeases(_, command) => command.feature_level().max(feature::FENCED_WRITES),
            Self::RegisterClient { .. } | Self::EvictClients { .. } | Self::RaiseFeatureLevel { .. } => {
                FEATURE_LEVEL_FIRST
            }
        }
    }
}

/// Implements `From` for [`Command`], from an etcd or coordinator command and from its variants' payloads.
macro_rules! impl_from_payloads {
    ($outer:ident($inner:ident): $($variant:ident($arguments:ident)),+) => {
        impl From<$inner> for Command {
            fn from(command: $inner) -> Self {
                Self::$outer(command)
            }
        }

        $(impl From<$arguments> for Command {
            fn from(arguments: $arguments) -> Self {
                Self::$outer($inner::$variant(arguments))
            }
        })+
    };
}

impl_from_payloads!(Kv(KvCommand): Txn(KvTxn), Auth(KvAuthChange), AddPendingMember(NewMember));
impl_from_payloads!(Coordinator(CoordinatorCommand):
    CreateDatabase(CreateDatabase), DropDatabase(DropDatabase), AlterDatabase(AlterDatabase),
    CreateCollection(CreateCollection), DropCollection(DropCollection), AlterCollection(AlterCollection),
    RenameCollection(RenameCollection), CreatePartition(CreatePartition), DropPartition(DropPartition),
    CreateAlias(CreateAlias), DropAlias(DropAlias), AlterAlias(AlterAlias),
    AllocId(AllocId), OpenSession(OpenSession), CloseSession(CloseSession),
    Work(WorkCommand), Pool(PoolCommand), Data(DataCommand), Query(QueryCommand),
    Index(IndexCommand), RoleHeartbeat(RoleHeartbeat), TransferRole(TransferRole),
    ExpireRoleCandidate(ExpireRoleCandidate)
);

stored_enum! {
    Command <=> StoredCommand {
        RegisterClient { client } <=> RegisterClient(v1::RegisterClient { client });
        EvictClients { clients } <=> EvictClients(v1::EvictClients { clients });
        RaiseFeatureLevel { level } <=> RaiseFeatureLevel(v1::RaiseFeatureLevel { level });
        MarkRestored { unix_ms, keep_history } <=> MarkRestored(v1::MarkRestored { unix_ms, keep_history });
        CheckedTxn(txn) <=> CheckedTxn(txn);
    }
    in Kv(KvCommand) {
        Txn(txn) <=> Kv(txn);
        Auth(change) <=> KvAuth(change);
        Compact { revision } <=> CompactKv(v1::CompactKv { revision });
        GrantLease { lease, ttl_s } <=> GrantKvLease(v1::GrantKvLease { lease, ttl_s });
        GrantFencedLease { lease, ttl_s, secret_hash } <=> GrantFencedKvLease(v1::GrantFencedKvLease { lease, ttl_s, secret_hash });
        RevokeLease { lease } <=> RevokeKvLease(v1::RevokeKvLease { lease });
        ExpireLeases { grants } <=> ExpireKvLeases(v1::ExpireKvLeases { grants });
        SetAlarm { alarm, active } <=> SetKvAlarm(v1::SetKvAlarm { alarm, active });
        AddPendingMember(member) <=> AddPendingMember(member);
        MovePendingMember { node, peer_address } <=> MovePendingMember(v1::MovePendingMember { node, peer_address });
        RemovePendingMember { node } <=> RemovePendingMember(v1::RemovePendingMember { node });
    }
    in Coordinator(CoordinatorCommand) {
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
        FenceSession(session) <=> FenceSession(session);
        Pool(command) <=> Pool(command);
        ExpireLeases { ids } <=> ExpireLeases(v1::ExpireLeases { ids });
        Work(command) <=> Work(v1::WorkCommand { command });
        Query(command) <=> Query(v1::QueryCommand { command });
        Data(command) <=> Data(v1::DataCommand { command });
        Index(command) <=> Index(v1::IndexCommand { command });
        ReserveTimestamps { until_ms } <=> ReserveTimestamps(v1::ReserveTimestamps { until_ms });
        RoleHeartbeat(command) <=> RoleHeartbeat(command);
        TransferRole(command) <=> TransferRole(command);
        ExpireRoleCandidate(command) <=> ExpireRoleCandidate(command);
    }
    to_stored {
        // The entry stores the caller and the leases in fields of their own.
        Self::AsUser(_, command) | Self::RequireLeases(_, command) => Stored::<StoredCommand>::to_stored(&**command),
    }
    from_stored {}
}
