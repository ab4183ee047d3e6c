//! Tests the responses to reads and writes. `machine.image()` is a read-only view of the state.

use quorate_api::v1;
use quorate_coordinator::{
    AssignedRows, CollectionId, CoordinatorRejection, CoordinatorReply, CreateCollection, DataReply,
    DataType, DatabaseId, Field, FieldIndex, IndexId, IndexProgress, IndexState, IndexType, MetricType,
    OpenSession, Schema, SegmentId, Worker, WorkerKind,
};
use quorate_machine::{Command, Machine, Rejection, Reply};
use quorate_state::feature::FEATURE_LEVEL_MAX;
use quorate_types::{Index, LogTime};

use super::proto::IntoProto;
use super::read::Read;
use super::write::{Write, parse_streamed};

fn owned(text: &str) -> String {
    text.to_owned()
}

fn schema() -> Schema {
    let mut id = Field::new("id", DataType::Int64);
    id.primary_key = true;
    let mut vector = Field::new("vector", DataType::FloatVector);
    vector.dimension = 8;
    Schema {
        fields: vec![id, vector],
        dynamic_fields: false,
    }
}

fn machine_after(commands: &[Command], time_ms: u64) -> Machine {
    let mut machine = Machine::genesis();
    for (index, command) in (0..).zip(commands) {
        let applied = machine.apply(Index(index), &command.encode(time_ms, None));
        applied.expect("the entry decodes").outcome.expect("no rejection");
    }
    machine
}

/// A state machine with a query node, the collection "books" (two shards, loaded in two replicas) and the
/// collection "papers" (not loaded). Its next entry has index 5.
pub(super) fn machine() -> Machine {
    let create = |name: &str| {
        let mut create = CreateCollection::new(name, schema());
        create.shards = 2;
        Command::from(create)
    };
    let node = Worker {
        kind: WorkerKind::QueryNode,
        name: owned("q1"),
        address: owned("h:1"),
        zone: owned("z"),
        resource_group: String::new(),
        capacity: [].into(),
    };
    let load = v1::LoadCollectionRequest {
        collection: owned("books"),
        replicas: 2,
        ..Default::default()
    };
    let commands = [
        Command::RaiseFeatureLevel {
            level: FEATURE_LEVEL_MAX,
        },
        create("books"),
        create("papers"),
        Command::from(OpenSession {
            worker: node,
            ttl_ms: 9_000,
        }),
        load.proposal().expect("well-formed").command,
    ];
    machine_after(&commands, 7)
}

#[test]
fn reads_report_what_is_loaded_and_where() {
    let image = machine().image();
    let state = |collection: &str, partitions: &[&str]| {
        let request = v1::GetLoadStateRequest {
            collection: owned(collection),
            partitions: partitions.iter().map(|name| owned(name)).collect(),
            ..Default::default()
        };
        let response = request
            .response(&image)
            .map_err(|rejection| rejection.to_string())?;
        let progress = response.progress.expect("progress is set");
        Ok((progress.state(), progress.percent, progress.shards))
    };
    let cases = [
        (state("books", &[]), Ok((v1::LoadState::Loading, 0, 4))),
        (state("books", &["_default"]), Ok((v1::LoadState::Loading, 0, 4))),
        (state("papers", &[]), Ok((v1::LoadState::NotLoaded, 0, 0))),
        (
            state("books", &["p"]),
            Err(owned("there is no partition \"p\" in collection \"books\"")),
        ),
        (
            state("films", &[]),
            Err(owned("there is no collection \"films\" in database \"default\"")),
        ),
    ];
    for (got, want) in cases {
        assert_eq!(got, want);
    }

    let listed = v1::ShowLoadCollectionsRequest::default()
        .response(&image)
        .expect("a page");
    // `partly` is set if only some of the collection's partitions are loaded.
    let names: Vec<_> = listed
        .collections
        .iter()
        .map(|loaded| (loaded.name.as_str(), loaded.replicas, loaded.partly))
        .collect();
    assert_eq!(
        (names, listed.next_token.as_str()),
        (vec![("books", 2, false)], "")
    );
    let (collection, database) = (owned("books"), String::new());
    let partitions = v1::ShowLoadPartitionsRequest {
        database: database.clone(),
        collection: collection.clone(),
        page: None,
    };
    assert_eq!(
        partitions.response(&image).expect("a page").partitions[0].name,
        "_default"
    );
    let replicas = v1::GetReplicasRequest {
        database: database.clone(),
        collection: collection.clone(),
    };
    let replicas = replicas.response(&image).expect("a response").replicas;
    assert_eq!(
        (replicas.len(), replicas[0].resource_group.as_str()),
        (2, "__default_resource_group")
    );
    let leaders = v1::GetShardLeadersRequest { database, collection };
    let shards = leaders.response(&image).expect("a response").shards;
    assert!(
        shards.len() == 2
            && shards
                .iter()
                .all(|shard| !shard.channel.is_empty() && shard.leaders.is_empty())
    );

    let segments = |collection: &str, replica_id| {
        let request = v1::ListLoadedSegmentsRequest {
            collection: owned(collection),
            replica_id,
            ..Default::default()
        };
        let response = request.response(&image);
        response
            .map(|response| response.segments.len())
            .map_err(|rejection| rejection.to_string())
    };
    assert_eq!(segments("books", replicas[1].replica_id), Ok(0));
    assert_eq!(
        segments("books", 999),
        Err(owned(
            "the collection \"books\" has no replica 999; perhaps it was released"
        ))
    );
    assert_eq!(
        segments("papers", 9),
        Err(owned("the collection \"papers\" is not loaded; load it first"))
    );

    let group = v1::DescribeResourceGroupRequest::default()
        .response(&image)
        .expect("the default resource group exists");
    let nodes: Vec<_> = group
        .nodes
        .iter()
        .map(|node| (node.name.as_str(), node.address.as_str()))
        .collect();
    assert_eq!(
        (nodes, group.resource_group.map(|group| group.replicas)),
        (vec![("q1", "h:1")], Some(2))
    );
    let groups = v1::ListResourceGroupsRequest::default()
        .response(&image)
        .expect("a response");
    assert_eq!(groups.resource_groups.len(), 1);
    let balance = v1::CheckBalanceStatusRequest::default()
        .response(&image)
        .expect("a response");
    assert!(!balance.suspended && balance.position.is_some());
}

#[test]
fn data_reads_report_a_growing_segment() {
    // "books" gets id 2, and its default partition id 3. At log time 1, rows are reserved for 2,000 ms.
    let assign = v1::AssignSegmentRequest {
        request: None,
        wanted: vec![v1::WantedRows {
            collection_id: 2,
            partition_id: 3,
            shard: 0,
            rows: 10,
        }],
    };
    let commands = [
        Command::RaiseFeatureLevel { level: 5 },
        Command::from(CreateCollection::new("books", schema())),
        assign.proposal().expect("well-formed").command,
    ];
    let image = machine_after(&commands, 1).image();
    let listed = v1::ListSegmentsRequest {
        collection_id: 2,
        states: vec![v1::SegmentState::Growing.into()],
        ..Default::default()
    };
    let listed = listed.response(&image).expect("a page");
    assert_eq!(listed.segments.len(), 1);
    let segment = &listed.segments[0];
    assert_eq!(
        (
            segment.partition_id,
            segment.rows_assigned,
            segment.assigned_until_ms
        ),
        (3, 10, 2_001)
    );
    let described = v1::GetSegmentInfoRequest {
        collection_id: 2,
        segment_ids: vec![segment.id],
    };
    assert_eq!(
        described.response(&image).expect("the segment exists").segments,
        listed.segments
    );
    let missing = v1::GetSegmentInfoRequest {
        collection_id: 2,
        segment_ids: vec![segment.id, 99],
    };
    assert!(missing.response(&image).is_err());

    let recovery = v1::GetRecoveryInfoRequest {
        collection_id: 2,
        ..Default::default()
    };
    let recovery = recovery.response(&image).expect("the channel exists");
    assert_eq!((recovery.open.len(), recovery.flushed.len()), (1, 0));
    let channel = recovery.channel.expect("a channel");
    assert_eq!(channel.state, i32::from(v1::ChannelState::ToWatch));
    let channels = v1::ListChannelsRequest::default()
        .response(&image)
        .expect("a page");
    assert_eq!(channels.channels, [channel]);
    let missing_shard = v1::GetRecoveryInfoRequest {
        collection_id: 2,
        shard: 1,
        page: None,
    };
    assert!(missing_shard.response(&image).is_err());

    let flush_state = v1::GetFlushStateRequest {
        until_segment_id: segment.id,
        ..Default::default()
    };
    assert!(!flush_state.response(&image).expect("a response").flushed);
    let size = v1::GetCollectionStatisticsRequest {
        collection_id: 2,
        partition_id: 0,
    };
    assert_eq!(size.response(&image).expect("a response").segments, 1);
    for (collection_id, partition_id) in [(0, 0), (2, 99)] {
        let unknown_id = v1::GetCollectionStatisticsRequest {
            collection_id,
            partition_id,
        };
        assert!(unknown_id.response(&image).is_err(), "{unknown_id:?}");
    }
}

#[test]
fn catalog_reads_carry_their_read_position() {
    let image = Machine::genesis().image();
    let described = v1::DescribeDatabaseRequest::default().response(&image).unwrap();
    assert_eq!(described.database.unwrap().name, "default");
    let position = described.position.unwrap();
    assert_eq!(
        (position.revision, position.applied_index),
        (image.revision().0, 0)
    );

    let listed = v1::ListDatabasesRequest::default().response(&image).unwrap();
    assert_eq!((listed.databases.len(), listed.next_token.as_str()), (1, ""));
    let by_name = v1::HasCollectionRequest {
        name: owned("none"),
        ..Default::default()
    };
    assert!(!by_name.response(&image).unwrap().exists);
    let by_id = v1::DescribeCollectionRequest {
        collection_id: 9,
        ..Default::default()
    };
    assert!(by_id.response(&image).is_err());
    let sessions = v1::ListSessionsRequest::default().response(&image).unwrap();
    assert!(sessions.sessions.is_empty() && sessions.position.is_some());
}

#[test]
fn index_reads_of_a_missing_collection_are_rejected() {
    fn is_not_found<R: Read + Default>() -> bool {
        let response = R::default().response(&Machine::genesis().image());
        matches!(
            response,
            Err(Rejection::Coordinator(
                CoordinatorRejection::CollectionNotFound { .. }
            ))
        )
    }
    assert!(is_not_found::<v1::DescribeIndexRequest>());
    assert!(is_not_found::<v1::GetIndexBuildProgressRequest>());
    assert!(is_not_found::<v1::GetSegmentIndexStateRequest>());
    assert!(is_not_found::<v1::ListIndexesRequest>());
    assert!(is_not_found::<v1::GetIndexStatisticsRequest>());
}

#[test]
fn index_progress_counts_pending_rows_and_names_the_types() {
    let index = FieldIndex {
        collection: CollectionId(3),
        id: IndexId(4),
        name: owned("i"),
        field_id: 101,
        field: owned("vector"),
        index_type: IndexType::BinFlat,
        metric_type: Some(MetricType::Jaccard),
        params: [].into(),
        version: 2,
        created_at: LogTime(9),
    };
    let progress = IndexProgress {
        index,
        state: IndexState::Failed,
        total_rows: 100,
        indexed_rows: 50,
        failed_rows: 20,
        segments: 9,
        indexed_segments: 5,
        failed_segments: 2,
        why: owned("disk full"),
    };
    let progress: v1::IndexProgress = progress.into_proto();
    assert_eq!(progress.pending_rows, 30);
    let index = progress.index.unwrap();
    assert_eq!([index.index_type, index.metric_type], ["BIN_FLAT", "JACCARD"]);
}

#[test]
fn reply_converts_only_to_the_response_of_its_own_write() {
    let created = Reply::Coordinator(CoordinatorReply::DatabaseCreated { id: DatabaseId(3) });
    let want = v1::CreateDatabaseResponse { database_id: 3 };
    assert_eq!(v1::CreateDatabaseRequest::response(created.clone()), Some(want));
    assert_eq!(v1::CreateCollectionRequest::response(created.clone()), None);

    let write = v1::write_request::Write::CreateDatabase(Default::default());
    let to_response = parse_streamed(write).expect("well-formed").to_response;
    let want = v1::write_response::Answer::CreateDatabase(want);
    assert_eq!(to_response(created), Some(want));
    assert_eq!(
        to_response(Reply::Coordinator(CoordinatorReply::AliasAltered)),
        None
    );

    let assigned = Reply::Coordinator(CoordinatorReply::Data(DataReply::Assigned {
        expires_at: LogTime(9),
        rows: vec![AssignedRows {
            request_index: 1,
            segment: SegmentId(2),
            rows: 3,
        }],
    }));
    let response = v1::AssignSegmentRequest::response(assigned.clone()).unwrap();
    assert_eq!((response.until_ms, response.assigned[0].segment_id), (9, 2));
    assert_eq!(v1::FlushRequest::response(assigned), None);

    // `answers_max` is the number of results that the cluster caches for a client's retries.
    let registered = v1::RegisterRequest::response(Reply::ClientRegistered).unwrap();
    assert_eq!((registered.answers_max, registered.idle_ms), (1_024, 3_600_000));
}
