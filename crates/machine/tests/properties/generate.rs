//! Generates random logs of state machine commands, for property tests.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_coordinator::{
    AllocId, AlterAlias, AlterCollection, AlterDatabase, AlterIndex, Binlog, BinlogFile, BinlogKind,
    BuiltIndex, CheckpointUpdate, CloseSession, CollectionId, CompactedSegment, CompleteCompaction,
    ConsistencyLevel, CoordinatorCommand, CreateAlias, CreateCollection, CreateDatabase, CreateIndex,
    CreatePartition, DataCommand, DataType, DropAlias, DropCollection, DropDatabase, DropIndex,
    DropPartition, Field, IndexCommand, IndexId, IndexType, Job, JobKind, LeaseId, LoadCollection,
    OpenSession, PartitionId, Properties, QueryCommand, QueryReplicaId, ReleaseCollection, RenameCollection,
    RowRequest, SaveBinlogPaths, Schema, SegmentId, SegmentReport, SegmentState, TransferNode,
    TransferReplicas, WorkCommand, WorkItemId, WorkMove, WorkReport, WorkStatus, Worker, WorkerId,
    WorkerKind,
};
use quorate_kv::{KvAlarm, KvAlarmKind, KvCommand, NewMember};
use quorate_machine::{Command, IdleClient, RequestId};

use quorate_state::feature::FEATURE_LEVEL_MAX;
use quorate_types::{ClientId, Epoch, LogTime, NodeId};

use super::generate_kv::{authenticated_command, kv_auth_command, kv_command, kv_lease_command};

#[derive(Debug, Clone)]
pub(crate) struct LogStep {
    pub(crate) timestamp_ms: u64,
    pub(crate) request: Option<RequestId>,
    pub(crate) command: Command,
}

pub(crate) fn encode_log(log: &[LogStep]) -> Vec<Bytes> {
    let encode = |step: &LogStep| step.command.encode(step.timestamp_ms, step.request);
    log.iter().map(encode).collect()
}

/// A log that usually starts by raising the feature level, and then registers its clients.
pub(crate) fn random_log() -> impl Strategy<Value = Vec<LogStep>> {
    let register = |client| LogStep {
        timestamp_ms: 1,
        request: None,
        command: Command::RegisterClient {
            client: ClientId(client),
        },
    };
    let raise = |level| LogStep {
        timestamp_ms: 1,
        request: None,
        command: Command::RaiseFeatureLevel { level },
    };
    let steps = prop::collection::vec(random_step(), 1..40);
    (prop::option::weighted(0.8, Just(FEATURE_LEVEL_MAX)), steps).prop_map(move |(level, steps)| {
        let prelude = level.map(raise).into_iter().chain([1, 2].map(register));
        prelude.chain(steps).collect()
    })
}

pub(crate) fn random_step() -> impl Strategy<Value = LogStep> {
    // Sometimes the timestamp is late enough for segment reservations to expire.
    let timestamp = prop_oneof![9 => 0u64..50, 1 => 0u64..9_000];
    let fields = (timestamp, prop::option::weighted(0.4, request()), command());
    fields.prop_map(|(timestamp_ms, request, command)| LogStep {
        timestamp_ms,
        request,
        command,
    })
}

/// A request id. Its `floor` is the lowest sequence number whose result the client still awaits.
fn request() -> impl Strategy<Value = RequestId> {
    (1u128..4, 0u64..12, 0u64..6).prop_map(|(client, sequence, floor)| RequestId {
        client: ClientId(client),
        sequence,
        floor,
    })
}

fn database() -> impl Strategy<Value = String> {
    prop::sample::select(vec!["", "", "default", "db", "nowhere"]).prop_map_into()
}

/// Collections and aliases draw from the same names, so that they conflict.
fn name() -> impl Strategy<Value = String> {
    prop::sample::select(vec!["a", "b", "c", "d", "not valid"]).prop_map_into()
}

fn properties() -> impl Strategy<Value = Properties> {
    let key = prop::sample::select(vec!["k", "l", "mmap.enabled"]);
    let value = prop::sample::select(vec!["", "1", "true", "x"]);
    prop::collection::btree_map(key.prop_map_into(), value.prop_map_into(), 0..3)
}

fn schema() -> impl Strategy<Value = Schema> {
    (any::<bool>(), any::<bool>(), 0u32..3).prop_map(|(dynamic_fields, has_tenant, vectors)| {
        let mut id = Field::new("id", DataType::Int64);
        id.primary_key = true;
        let mut fields = vec![id];
        for number in 0..vectors {
            let mut vector = Field::new(format!("v{number}"), DataType::FloatVector);
            vector.dimension = 8;
            fields.push(vector);
        }
        if has_tenant {
            let mut tenant = Field::new("tenant", DataType::Int64);
            tenant.partition_key = true;
            fields.push(tenant);
        }
        Schema {
            fields,
            dynamic_fields,
        }
    })
}

fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        2 => database_command(),
        9 => collection_command(),
        8 => partition_or_alias_command(),
        3 => session_command(),
        2 => client_command(),
        5 => kv_command(),
        3 => kv_lease_command(),
        3 => kv_auth_command(),
        2 => authenticated_command(),
        5 => work_command().prop_map(Command::from),
        5 => query_command().prop_map(Command::from),
        8 => data_command().prop_map(Command::from),
        3 => index_command().prop_map(Command::from),
    ]
}

fn collection_id() -> impl Strategy<Value = CollectionId> {
    (2u64..12).prop_map(CollectionId)
}

fn segment_id() -> impl Strategy<Value = SegmentId> {
    (2u64..30).prop_map(SegmentId)
}

fn binlogs() -> impl Strategy<Value = Vec<Binlog>> {
    let kind = prop::sample::select(BinlogKind::ALL);
    let binlog = (1u64..8, kind, 0u64..100).prop_map(|(id, kind, rows)| Binlog {
        id,
        kind,
        rows,
        files: vec![BinlogFile {
            field: 100,
            bytes: rows,
        }],
    });
    prop::collection::vec(binlog, 0..3)
}

fn segment_report() -> impl Strategy<Value = SegmentReport> {
    let state = prop::option::weighted(0.5, prop::sample::select(SegmentState::ALL));
    (segment_id(), 0u64..9, state, binlogs()).prop_map(|(segment, checkpoint, state, binlogs)| {
        SegmentReport {
            segment,
            checkpoint,
            state,
            binlogs,
        }
    })
}

fn data_command() -> impl Strategy<Value = DataCommand> {
    let request = (collection_id(), 3u64..16, 0u32..3, 1u64..65_536).prop_map(
        |(collection, partition, shard, rows)| RowRequest {
            collection,
            partition: PartitionId(partition),
            shard,
            rows,
        },
    );
    let session = || (2u64..16, 1u64..6).prop_map(|(session, epoch)| (LeaseId(session), Epoch(epoch)));
    let checkpoint =
        (collection_id(), 0u32..3, 0u64..9).prop_map(|(collection, shard, timestamp)| CheckpointUpdate {
            collection,
            shard,
            timestamp,
            message_id: Bytes::from_static(b"m"),
        });
    let saved = (
        session(),
        collection_id(),
        0u32..2,
        prop::collection::vec(segment_report(), 0..3),
    );
    let output = (segment_id(), binlogs()).prop_map(|(id, binlogs)| CompactedSegment { id, binlogs });
    let compaction = (
        collection_id(),
        prop::collection::vec((segment_id(), 0u32..3), 1..3),
        prop::collection::vec(output, 0..2),
    );
    let segment_ids = |count| prop::collection::vec(segment_id(), 0..count);
    prop_oneof![
        8 => prop::collection::vec(request, 1..60).prop_map(|wanted| DataCommand::AssignSegment { wanted }),
        2 => (collection_id(), segment_ids(2)).prop_map(|(collection, segments)| DataCommand::Flush { collection, segments }),
        1 => Just(DataCommand::FlushAll),
        1 => prop::collection::vec((collection_id(), segment_id()), 0..9)
            .prop_map(|segments| DataCommand::SealSegments { segments }),
        4 => saved.prop_map(|((session, epoch), collection, shard, segments)| {
            DataCommand::SaveBinlogPaths(SaveBinlogPaths { session, epoch, collection, shard, segments })
        }),
        2 => (session(), prop::collection::vec(checkpoint, 0..9)).prop_map(|((session, epoch), channels)| {
            DataCommand::UpdateChannelCheckpoint { session, epoch, channels }
        }),
        2 => compaction.prop_map(|(collection, inputs, outputs)| {
            DataCommand::CompleteCompaction(CompleteCompaction { collection, inputs, outputs })
        }),
        2 => (collection_id(), segment_ids(2))
            .prop_map(|(collection, segments)| DataCommand::DropSegments { collection, segments }),
        1 => Just(DataCommand::PurgeSegments),
    ]
}

fn work() -> impl Strategy<Value = WorkItemId> {
    (1u64..12, 0u32..3, 0u64..16, 4u64..24).prop_map(|(collection, shard, choice, index)| {
        let collection = CollectionId(collection);
        match choice {
            0..6 => WorkItemId::DataChannel { collection, shard },
            6..12 => WorkItemId::QueryChannel {
                collection,
                replica: QueryReplicaId(collection.0 + choice),
                shard,
            },
            choice => WorkItemId::IndexTask {
                collection,
                segment: SegmentId(choice - 8),
                index: IndexId(index),
            },
        }
    })
}

fn worker_id() -> impl Strategy<Value = WorkerId> {
    (2u64..16).prop_map(WorkerId)
}

fn work_command() -> impl Strategy<Value = WorkCommand> {
    let work_move = (work(), prop::option::weighted(0.3, worker_id()), worker_id());
    let work_move = work_move
        .prop_map(|(work, from, to)| WorkMove { work, from, to })
        .boxed();
    let status = prop_oneof![
        3 => (0u32..2).prop_map(|generation| WorkStatus::Held { generation }),
        1 => Just(WorkStatus::Released),
        1 => Just(WorkStatus::Failed { why: "no room".into() }),
        1 => Just(WorkStatus::Built(BuiltIndex { files: vec!["f".into()], bytes: 1 })),
    ];
    let report = (work(), status).prop_map(|(work, status)| WorkReport { work, status });
    let job = prop::sample::select(JobKind::ALL);
    let target = prop_oneof![Just((0, 0)), (2u64..12, Just(0)), (2u64..12, 3u64..24)];
    let job = (job, target).prop_map(|(kind, (collection, target_id))| Job {
        kind,
        collection: CollectionId(collection),
        part: target_id,
    });
    prop_oneof![
        6 => prop::collection::vec(work_move.clone(), 0..60).prop_map(|moves| WorkCommand::Assign { moves }),
        1 => work_move.prop_map(WorkCommand::Move),
        4 => (2u64..16, 1u64..6, prop::collection::vec(report, 0..30)).prop_map(|(session, epoch, reports)| {
            WorkCommand::Report { session: LeaseId(session), epoch: Epoch(epoch), reports }
        }),
        1 => worker_id().prop_map(|worker| WorkCommand::Reclaim { worker }),
        1 => (worker_id(), any::<bool>()).prop_map(|(worker, draining)| WorkCommand::Drain { worker, draining }),
        2 => job.prop_map(WorkCommand::Step),
    ]
}

fn resource_group() -> impl Strategy<Value = String> {
    prop::sample::select(vec!["", "", "g", "h"]).prop_map_into()
}

fn query_command() -> impl Strategy<Value = QueryCommand> {
    let partitions = || {
        let name = prop::sample::select(vec!["p", "_default"]).prop_map_into::<String>();
        prop::option::weighted(0.4, name).prop_map(|name| name.into_iter().collect::<Vec<_>>())
    };
    let load = (
        database(),
        name(),
        partitions(),
        0u32..4,
        prop::collection::vec(resource_group(), 0..3),
    );
    let load =
        load.prop_map(
            |(database, collection, partitions, replicas, resource_groups)| LoadCollection {
                database,
                collection,
                partitions,
                replicas,
                resource_groups,
            },
        );
    prop_oneof![
        6 => load.prop_map(QueryCommand::Load),
        2 => (database(), name(), partitions()).prop_map(|(database, collection, partitions)| {
            QueryCommand::Release(ReleaseCollection { database, collection, partitions })
        }),
        2 => resource_group().prop_map(|name| QueryCommand::CreateResourceGroup { name }),
        1 => resource_group().prop_map(|name| QueryCommand::DropResourceGroup { name }),
        2 => ("[qr]", resource_group())
            .prop_map(|(node, resource_group)| QueryCommand::TransferNode(TransferNode { node, resource_group })),
        1 => (name(), resource_group(), resource_group(), 0u32..3).prop_map(|(collection, from, to, replicas)| {
            let database = String::new();
            QueryCommand::TransferReplicas(TransferReplicas { database, collection, from, to, replicas })
        }),
        1 => any::<bool>().prop_map(|paused| QueryCommand::PauseBalance { paused }),
    ]
}

fn index_command() -> impl Strategy<Value = IndexCommand> {
    let field = || prop::sample::select(vec!["id", "v0", "v0", "v1", "tenant"]).prop_map_into();
    let index_type = prop::sample::select(vec![IndexType::AutoIndex, IndexType::Hnsw, IndexType::StlSort]);
    let index_name = || prop::sample::select(vec!["", "v0", "i"]).prop_map_into();
    let create = (database(), name(), field(), index_name(), index_type);
    prop_oneof![
        4 => create.prop_map(|(database, collection, field, name, index_type)| {
            IndexCommand::Create(CreateIndex {
                database,
                collection,
                field,
                name,
                index_type,
                metric_type: None,
                params: Properties::new(),
            })
        }),
        2 => (database(), name(), index_name(), properties()).prop_map(|(database, collection, name, set)| {
            IndexCommand::Alter(AlterIndex { database, collection, name, set, remove: vec![] })
        }),
        1 => (database(), name(), index_name()).prop_map(|(database, collection, name)| {
            IndexCommand::Drop(DropIndex { database, collection, name })
        }),
    ]
}

fn database_command() -> impl Strategy<Value = Command> {
    prop_oneof![
        (database(), properties())
            .prop_map(|(name, properties)| Command::from(CreateDatabase { name, properties })),
        database().prop_map(|name| Command::from(DropDatabase { name })),
        (database(), properties(), prop::collection::vec("[kl]", 0..2))
            .prop_map(|(name, set, remove)| Command::from(AlterDatabase { name, set, remove })),
    ]
}

fn collection_command() -> impl Strategy<Value = Command> {
    let create = (database(), name(), schema(), 0u32..4, 0u32..4, properties());
    prop_oneof![
        4 => create.prop_map(|(database, name, schema, shards, partitions, properties)| {
            let partitions = if schema.has_partition_key() { partitions } else { 0 };
            Command::from(CreateCollection {
                database,
                name,
                description: String::new(),
                schema,
                shards,
                consistency_level: ConsistencyLevel::Bounded,
                properties,
                partitions,
            })
        }),
        2 => (database(), name())
            .prop_map(|(database, name)| Command::from(DropCollection { database, name })),
        1 => (database(), name(), properties(), prop::option::of("[de]"))
            .prop_map(|(database, name, set, description)| Command::from(AlterCollection {
                database,
                name,
                set,
                remove: vec!["k".to_owned()],
                description,
            })),
        2 => (database(), name(), name(), database()).prop_map(|(database, name, new_name, new_database)| {
            Command::from(RenameCollection { database, name, new_name, new_database })
        }),
    ]
}

fn partition_or_alias_command() -> impl Strategy<Value = Command> {
    let partition = || prop::sample::select(vec!["p", "q", "_default", "_default_0"]).prop_map_into();
    prop_oneof![
        (database(), name(), partition()).prop_map(|(database, collection, name)| {
            Command::from(CreatePartition {
                database,
                collection,
                name,
            })
        }),
        (database(), name(), partition()).prop_map(|(database, collection, name)| {
            Command::from(DropPartition {
                database,
                collection,
                name,
            })
        }),
        (database(), name(), name()).prop_map(|(database, collection, alias)| {
            Command::from(CreateAlias {
                database,
                collection,
                alias,
            })
        }),
        (database(), name()).prop_map(|(database, alias)| Command::from(DropAlias { database, alias })),
        (database(), name(), name()).prop_map(|(database, collection, alias)| {
            Command::from(AlterAlias {
                database,
                collection,
                alias,
            })
        }),
    ]
}

fn session_command() -> impl Strategy<Value = Command> {
    let kind = prop::sample::select(vec![
        WorkerKind::Proxy,
        WorkerKind::DataNode,
        WorkerKind::QueryNode,
    ]);
    prop_oneof![
        3 => (kind, "[qr]", 999u64..1002).prop_map(|(kind, name, ttl_ms)| {
            let worker = Worker {
                kind,
                name,
                address: "h:1".into(),
                zone: String::new(),
                resource_group: "g".into(),
                capacity: [("slots".to_owned(), ttl_ms)].into(),
            };
            Command::from(OpenSession { worker, ttl_ms })
        }),
        3 => (1u64..12, 0u64..4).prop_map(|(session, epoch)| {
            Command::from(CloseSession { session: LeaseId(session), epoch: Epoch(epoch) })
        }),
        1 => prop::collection::vec((1u64..30).prop_map(LeaseId), 0..12).prop_map(|ids| Command::Coordinator(CoordinatorCommand::ExpireLeases { ids })),
        1 => (0u64..3).prop_map(|count| Command::from(AllocId { count })),
        1 => (0..=FEATURE_LEVEL_MAX).prop_map(|level| Command::RaiseFeatureLevel { level }),
        1 => (0u64..1_000).prop_map(|until_ms| Command::Coordinator(CoordinatorCommand::ReserveTimestamps { until_ms })),
        2 => operator_command(),
    ]
}

fn operator_command() -> impl Strategy<Value = Command> {
    let kind = prop::sample::select(KvAlarmKind::ALL);
    prop_oneof![
        (kind, 0u64..2, prop::bool::weighted(0.2)).prop_map(|(kind, member, active)| Command::Kv(
            KvCommand::SetAlarm {
                alarm: KvAlarm { kind, member },
                active,
            }
        )),
        ("d?", "[de]:1", any::<bool>()).prop_map(|(name, peer_address, promote)| {
            Command::from(NewMember {
                name,
                peer_address,
                promote,
            })
        }),
        (6u64..12, "[de]:1").prop_map(|(node, peer_address)| Command::Kv(KvCommand::MovePendingMember {
            node: NodeId(node),
            peer_address,
        })),
        (6u64..12).prop_map(|node| Command::Kv(KvCommand::RemovePendingMember { node: NodeId(node) })),
    ]
}

fn client_command() -> impl Strategy<Value = Command> {
    let idle = (1u128..4, 0u64..50).prop_map(|(client, last_used)| IdleClient {
        client: ClientId(client),
        last_used: LogTime(last_used),
    });
    prop_oneof![
        (1u128..4).prop_map(|client| Command::RegisterClient {
            client: ClientId(client)
        }),
        prop::collection::vec(idle, 0..4).prop_map(|clients| Command::EvictClients { clients }),
    ]
}
