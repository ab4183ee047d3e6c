//! Why the coordinator rejects a command or a read.
//!
//! There is one variant for each reason in `error.proto`, to which the server maps them. Names are truncated,
//! because a rejection is stored in the replicated state to answer retries of its request.

pub(crate) mod catalog;
pub(crate) mod index;
pub(crate) mod milvus;

use quorate_state::{InvalidParameter, ParameterRule, ValueRule};
use quorate_types::limits::{
    ALIASES_PER_COLLECTION_MAX, BINLOGS_PER_SEGMENT_MAX, COLLECTIONS_MAX, DATABASES_MAX,
    GENERAL_CAPACITY_MAX, PARTITIONS_PER_COLLECTION_MAX, RESOURCE_GROUPS_MAX, SESSIONS_MAX,
    TRANSFERRED_NODES_MAX,
};
use quorate_types::{Epoch, LogTime};

use crate::object_id::{CollectionId, LeaseId, QueryReplicaId, SegmentId, WorkerId};
use crate::segment_state::SegmentState;
use catalog::{AliasConflict, NameKind, NameViolation, PartitionProtection, SchemaViolation};
use index::{IndexConflict, IndexViolation};

/// Why a command or a read was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum CoordinatorRejection {
    #[error(transparent)]
    InvalidParameter(#[from] InvalidParameter),
    #[error("the {kind} name {name:?} {rule}")]
    InvalidName {
        kind: NameKind,
        name: String,
        rule: NameViolation,
    },
    /// `field` is empty when the violation is about the schema as a whole.
    #[error("the schema is not valid{}: {rule}{}", field_suffix(field), rule.limits())]
    InvalidSchema { field: String, rule: SchemaViolation },
    #[error("there is no database {name:?}")]
    DatabaseNotFound { name: String },
    #[error("database {name:?} already exists")]
    DatabaseExists { name: String },
    #[error("the database {name:?} still has collections; drop or move them first")]
    DatabaseNotEmpty { name: String },
    #[error("the default database cannot be dropped")]
    DatabaseIsDefault,
    #[error("there are {DATABASES_MAX} databases, which is the limit; drop one first")]
    DatabaseLimit,
    #[error("there is no collection {name:?} in database {database:?}")]
    CollectionNotFound { database: String, name: String },
    #[error("there is no collection with id {id}")]
    CollectionIdNotFound { id: CollectionId },
    #[error("collection {name:?} already exists in database {database:?} with a different definition")]
    CollectionExists { database: String, name: String },
    #[error("there are {COLLECTIONS_MAX} collections, which is the limit; drop one first")]
    CollectionLimit,
    #[error("collection {name:?} in database {database:?}: {why}")]
    CollectionAliasConflict {
        database: String,
        name: String,
        why: AliasConflict,
    },
    #[error("there is no partition {name:?} in collection {collection:?}")]
    PartitionNotFound { collection: String, name: String },
    #[error(
        "collection {collection:?} has {PARTITIONS_PER_COLLECTION_MAX} partitions, which is the limit; drop one first"
    )]
    PartitionLimit { collection: String },
    #[error("partition {name:?} of collection {collection:?}: {why}")]
    PartitionProtected {
        collection: String,
        name: String,
        why: PartitionProtection,
    },
    #[error(
        "the sum of shards times partitions over all collections would exceed the limit of \
         {GENERAL_CAPACITY_MAX}; drop some first or use fewer"
    )]
    CapacityLimit,
    #[error("there is no alias {name:?} in database {database:?}")]
    AliasNotFound { database: String, name: String },
    #[error(
        "the alias {name:?} in database {database:?} points at collection {collection:?}; alter it to move it"
    )]
    AliasExists {
        database: String,
        name: String,
        collection: String,
    },
    #[error("a collection in database {database:?} is already named {name:?}; choose another alias")]
    AliasCollectionConflict { database: String, name: String },
    #[error(
        "collection {collection:?} has {ALIASES_PER_COLLECTION_MAX} aliases, which is the limit; drop one first"
    )]
    AliasLimit { collection: String },
    #[error("there is no session {session} with epoch {epoch}")]
    SessionNotFound { session: LeaseId, epoch: Epoch },
    #[error(
        "session {session} with epoch {epoch} has ended: it expired, was closed, or was replaced; open a \
         new one"
    )]
    SessionFenced { session: LeaseId, epoch: Epoch },
    #[error("the session limit is reached ({SESSIONS_MAX}); close one first")]
    SessionLimit,
    #[error("there is no worker {id} that accepts assignments; its session may have ended")]
    WorkerNotFound { id: WorkerId },
    #[error("the collection {collection:?} is not loaded; load it first")]
    CollectionNotLoaded { collection: String },
    #[error(
        "collection {collection:?} has only {replicas} replicas in the resource group {resource_group:?}; \
         request at most that many"
    )]
    ReplicasTooFew {
        collection: String,
        resource_group: String,
        replicas: u64,
    },
    #[error("the collection {collection:?} has no replica {id}; perhaps it was released")]
    ReplicaNotFound { collection: String, id: QueryReplicaId },
    #[error("there is no resource group {name:?}")]
    ResourceGroupNotFound { name: String },
    #[error("resource group {name:?} already exists")]
    ResourceGroupExists { name: String },
    #[error("the resource group {name:?} still has nodes or replicas; transfer them first")]
    ResourceGroupNotEmpty { name: String },
    #[error("the default resource group cannot be dropped")]
    ResourceGroupIsDefault,
    #[error("there are {RESOURCE_GROUPS_MAX} resource groups, which is the limit; drop one first")]
    ResourceGroupLimit,
    #[error("there is no query node {name:?} with a live session")]
    QueryNodeNotFound { name: String },
    #[error(
        "{TRANSFERRED_NODES_MAX} nodes have been transferred out of their configured resource group, which \
         is the limit; transfer one back first, or configure the nodes with their new group"
    )]
    TransferredNodeLimit,
    #[error("there is no segment {segment} in collection {collection}; it may have been dropped and purged")]
    SegmentNotFound {
        collection: CollectionId,
        segment: SegmentId,
    },
    #[error("collection {collection} has no shard {shard}")]
    ChannelNotFound { collection: CollectionId, shard: u32 },
    #[error(
        "the worker is not assigned the channel of shard {shard} of collection {collection}; stop consuming \
         it"
    )]
    ChannelNotAssigned { collection: CollectionId, shard: u32 },
    #[error("segment {segment} is {current}, so it cannot become {wanted}")]
    SegmentState {
        segment: SegmentId,
        current: SegmentState,
        wanted: SegmentState,
    },
    #[error(
        "segment {segment} has row allocations that are valid until {valid_until} (Unix time in \
         milliseconds); flush it after that"
    )]
    SegmentHasAllocations {
        segment: SegmentId,
        valid_until: LogTime,
    },
    #[error(
        "segment {segment} already has all rows up to timestamp {checkpoint}; continue after that \
         timestamp, and never add rows to a flushed segment"
    )]
    SegmentCheckpointStale { segment: SegmentId, checkpoint: u64 },
    #[error(
        "segment {segment} has changed since the compaction read it, or no longer exists; plan the \
         compaction again"
    )]
    SegmentChanged { segment: SegmentId },
    #[error("segment {segment} already exists; allocate a new id")]
    SegmentExists { segment: SegmentId },
    #[error("segment {segment} has {BINLOGS_PER_SEGMENT_MAX} binlogs, which is the limit; compact it first")]
    SegmentBinlogLimit { segment: SegmentId },
    /// `name` is a field name or a parameter name.
    #[error("the index is not valid, {name:?}: {rule}")]
    InvalidIndex { name: String, rule: IndexViolation },
    #[error("there is no index {name:?} in collection {collection:?}")]
    IndexNotFound { collection: String, name: String },
    #[error("index {name:?} of collection {collection:?}: {why}")]
    IndexExists {
        collection: String,
        name: String,
        why: IndexConflict,
    },
}

fn field_suffix(field: &str) -> String {
    if field.is_empty() {
        String::new()
    } else {
        format!(", field {field:?}")
    }
}

impl CoordinatorRejection {
    pub(crate) fn parameter(parameter: impl AsRef<str>, rule: ParameterRule) -> Self {
        InvalidParameter::new(parameter, rule).into()
    }

    /// Rejects a malformed parameter.
    pub(crate) fn invalid(parameter: impl AsRef<str>, rule: ValueRule) -> Self {
        Self::parameter(parameter, ParameterRule::Value(rule))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejections_have_the_expected_messages_and_milvus_codes() {
        let cases: &[(CoordinatorRejection, u32, &str)] = &[
            (
                CoordinatorRejection::InvalidName {
                    kind: NameKind::Database,
                    name: "1a".into(),
                    rule: NameViolation::FirstCharacter,
                },
                802,
                "the database name \"1a\" must start with a letter or an underscore",
            ),
            (
                CoordinatorRejection::InvalidSchema {
                    field: "vec".into(),
                    rule: SchemaViolation::Dimension,
                },
                1100,
                "the schema is not valid, field \"vec\": its dimension is out of range: 2 to 32768",
            ),
            (
                CoordinatorRejection::InvalidSchema {
                    field: String::new(),
                    rule: SchemaViolation::NoVector,
                },
                1100,
                "the schema is not valid: it has no vector field",
            ),
            (
                CoordinatorRejection::parameter("ttl_ms", ParameterRule::Range { min: 1, max: 9 }),
                1100,
                "the parameter ttl_ms must be from 1 to 9",
            ),
            (
                CoordinatorRejection::invalid("page.token", ValueRule::BadToken),
                1100,
                "the parameter page.token is not a page token of this listing; start again without one",
            ),
            (
                CoordinatorRejection::CollectionAliasConflict {
                    database: "default".into(),
                    name: "a".into(),
                    why: AliasConflict::HasAliases,
                },
                0,
                "collection \"a\" in database \"default\": aliases point at the collection; drop or alter them first",
            ),
        ];
        for (rejection, code, message) in cases {
            assert_eq!(rejection.to_string(), *message);
            assert_eq!(rejection.milvus_code(), *code, "{message}");
        }
    }

    #[test]
    fn rule_numbers_round_trip_and_unknown_numbers_are_rejected() {
        for rule in SchemaViolation::ALL {
            assert_eq!(SchemaViolation::from_number(rule.number()), Some(*rule));
        }
        assert_eq!(SchemaViolation::from_number(0), None);
        assert_eq!(NameViolation::from_number(99), None);
    }
}
