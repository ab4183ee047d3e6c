//! Tests the validation of requests: `check()` validates a read, and `proposal()` validates a write.

use std::collections::BTreeMap;

use quorate_api::v1;
use quorate_coordinator::{ConsistencyLevel, CoordinatorCommand, IndexCommand, IndexType, MetricType};
use quorate_machine::{Command, RequestId};
use quorate_types::ClientId;

use super::Malformed;
use super::read::Read;
use super::write::{Write, parse_streamed, request_id};

/// A message with these fields, and defaults in all others.
macro_rules! message {
    ($message:ident { $($field:ident: $value:expr),* $(,)? }) => {{
        #[allow(clippy::needless_update, clippy::useless_conversion, reason = "it depends on the message")]
        let message = v1::$message { $($field: $value.into(),)* ..Default::default() };
        message
    }};
}

/// Validates each request with `$method`, and compares the beginning of the error.
macro_rules! assert_validation {
    ($method:ident; $($request:ident $fields:tt => $want:expr;)+) => {
        $(assert_begins(message!($request $fields).$method().map(drop), $want);)+
    };
}

const VALID: &str = "the request is valid";

#[track_caller]
fn assert_begins(result: Result<(), Malformed>, want: &str) {
    let got = result.map_or_else(|malformed| malformed.to_string(), |()| VALID.to_owned());
    assert!(got.starts_with(want), "got {got:?}, expected {want:?}");
}

fn text(bytes: usize) -> String {
    "x".repeat(bytes)
}

fn properties(count: usize, key: &str, value: &str) -> BTreeMap<String, String> {
    let property = |index| (format!("{key}{index}"), value.to_owned());
    (0..count).map(property).collect()
}

fn long_token() -> v1::Page {
    message!(Page { token: text(1_025) })
}

#[test]
fn names_and_properties_have_limits() {
    assert_validation! {
        proposal;
        // An empty name is valid here, because the state machine checks it later.
        AlterDatabaseRequest {} => VALID;
        AlterDatabaseRequest { name: text(255) } => VALID;
        AlterDatabaseRequest { name: text(256) } => "name has 256 bytes; at most 255 are allowed";
        AlterDatabaseRequest { name: "é".repeat(128) } => "name has 256 bytes";
        AlterDatabaseRequest { set: properties(64, "k", "v") } => VALID;
        AlterDatabaseRequest { set: properties(65, "k", "v") } =>
            "set has 65 entries; at most 64 are allowed";
        AlterDatabaseRequest { set: properties(1, &text(256), "v") } =>
            "set has a key of 257 bytes; at most 255 are allowed";
        AlterDatabaseRequest { set: properties(1, "k", &text(4_097)) } =>
            "set has a value of 4097 bytes; at most 4096 are allowed";
        AlterDatabaseRequest { remove: [text(1), text(256)] } =>
            "remove[1] has 256 bytes; at most 255 are allowed";
        AlterDatabaseRequest { remove: vec![text(0); 65] } => "remove has 65 entries; at most 64 are allowed";
    }
}

#[test]
fn a_request_id_is_absent_or_complete() {
    let id = |bytes: usize, number: u64| {
        message!(RequestId {
            client_id: vec![7; bytes],
            sequence: number,
            floor: 3_u64
        })
    };
    let complete = RequestId {
        client: ClientId(u128::from_be_bytes([7; 16])),
        sequence: 4,
        floor: 3,
    };
    assert_eq!(request_id(None), Ok(None));
    assert_eq!(request_id(Some(id(16, 4))), Ok(Some(complete)));
    let proposal = message!(FlushAllRequest { request: id(16, 4) }).proposal();
    assert_eq!(proposal.unwrap().request_id, Some(complete));
    assert_validation! {
        proposal;
        AllocIdRequest { request: id(0, 4) } => "request.client_id has 0 bytes; it must have 16";
        FlushAllRequest { request: id(17, 4) } => "request.client_id has 17 bytes; it must have 16";
        SuspendBalanceRequest { request: id(16, 0) } => "request.sequence is 0; sequence numbers start at 1";
        CreateIndexRequest { request: id(0, 4), index_type: "HNSW" } => "request.client_id has 0 bytes";
    }
}

#[test]
fn error_of_a_streamed_write_is_prefixed_with_the_kind_of_write() {
    let write = v1::write_request::Write::CreateCollection(Default::default());
    let result = parse_streamed(write).map(drop);
    assert_begins(result, "create_collection.schema is missing");
}

#[test]
fn malformed_catalog_request_names_the_field() {
    assert_validation! {
        proposal;
        CreateCollectionRequest { schema: message!(Schema {}), consistency_level: 5 } =>
            "consistency_level has the unknown value 5; the client may be from a newer release";
        RenameCollectionRequest { new_database: text(256) } => "new_database has 256 bytes";
        AlterAliasRequest { alias: text(256) } => "alias has 256 bytes";
        DropPartitionRequest { collection: text(256) } => "collection has 256 bytes";
    }
    assert_validation! {
        check;
        DescribeDatabaseRequest {} => VALID;
        DescribeDatabaseRequest { name: text(256) } => "name has 256 bytes; at most 255 are allowed";
        HasDatabaseRequest { name: text(256) } => "name has 256 bytes";
        ListDatabasesRequest { page: long_token() } => "page.token has 1025 bytes; at most 1024 are allowed";
        DescribeCollectionRequest {} => "name is empty";
        DescribeCollectionRequest { collection_id: 7_u64 } => VALID;
        HasPartitionRequest { collection: text(256) } => "collection has 256 bytes";
        DescribePartitionRequest { name: text(256) } => "name has 256 bytes";
        HasAliasRequest { database: text(256) } => "database has 256 bytes";
        DescribeAliasRequest { alias: text(256) } => "alias has 256 bytes";
        ListAliasesRequest { page: long_token() } => "page.token has 1025 bytes";
        ListSessionsRequest { kind: 5 } => "kind has the unknown value 5";
        ListSessionsRequest {} => VALID;
    }
}

#[test]
fn malformed_schema_names_the_field() {
    let int64 = message!(Field {
        data_type: v1::DataType::Int64
    });
    let check = |fields: Vec<v1::Field>| {
        let schema = v1::Schema {
            fields,
            dynamic_fields: false,
        };
        message!(CreateCollectionRequest { schema: Some(schema) })
            .proposal()
            .map(drop)
    };
    assert_begins(
        check(vec![int64.clone(); 65]),
        "schema.fields has 65 entries; at most 64 are allowed",
    );
    let cases: [(fn(&mut v1::Field), &str); 7] = [
        (|field| field.data_type = 0, "data_type is missing"),
        (|field| field.data_type = 99, "data_type has the unknown value 99"),
        (
            |field| field.element_type = -1,
            "element_type has the unknown value -1",
        ),
        (
            |field| field.default_value = Some(Default::default()),
            "default_value.kind is missing",
        ),
        (|field| field.name = text(256), "name has 256 bytes"),
        (
            |field| field.description = text(1_025),
            "description has 1025 bytes; at most 1024 are allowed",
        ),
        (
            |field| field.properties = properties(1, "k", &text(4_097)),
            "properties has a value of 4097 bytes",
        ),
    ];
    for (change, want) in cases {
        let mut fields = vec![int64.clone(); 2];
        change(&mut fields[1]);
        assert_begins(check(fields), &format!("schema.fields[1].{want}"));
    }
}

#[test]
fn consistency_level_is_bounded_by_default() {
    let strong = v1::ConsistencyLevel::Strong as i32;
    for (number, want) in [(0, ConsistencyLevel::Bounded), (strong, ConsistencyLevel::Strong)] {
        let mut request = message!(CreateCollectionRequest {
            consistency_level: number
        });
        request.schema = Some(v1::Schema::default());
        let command = request.proposal().unwrap().command;
        assert!(
            matches!(command, Command::Coordinator(CoordinatorCommand::CreateCollection(create)) if create.consistency_level == want)
        );
    }
}

#[test]
fn an_absent_description_is_not_an_empty_one() {
    for want in [None, Some(String::new())] {
        let request = message!(AlterCollectionRequest {
            description: want.clone()
        });
        let command = request.proposal().unwrap().command;
        assert!(
            matches!(command, Command::Coordinator(CoordinatorCommand::AlterCollection(alter)) if alter.description == want)
        );
    }
}

#[test]
fn malformed_data_request_names_the_field() {
    let after_valid = |second| [message!(SavedSegment {}), second];
    let binlogs = || [message!(Binlog {})];
    let long_id = message!(Checkpoint { message_id: [0; 256] });
    assert_validation! {
        proposal;
        AssignSegmentRequest { wanted: vec![message!(WantedRows {}); 257] } => "wanted has 257 entries";
        FlushRequest { segment_ids: [1; 257] } => "segment_ids has 257 entries";
        DropSegmentsRequest { segment_ids: [1; 257] } => "segment_ids has 257 entries";
        SaveBinlogPathsRequest { segments: after_valid(message!(SavedSegment { state: 9 })) } =>
            "segments[1].state has the unknown value 9";
        SaveBinlogPathsRequest { segments: after_valid(message!(SavedSegment { binlogs: binlogs() })) } =>
            "segments[1].binlogs[0].kind has the unknown value 0";
        UpdateChannelCheckpointRequest { channels: [message!(ChannelCheckpoint {})] } =>
            "channels[0].checkpoint is missing";
        UpdateChannelCheckpointRequest { channels: [message!(ChannelCheckpoint { checkpoint: long_id })] } =>
            "channels[0].checkpoint.message_id has 256 bytes";
        CompleteCompactionRequest { inputs: vec![message!(CompactionInput {}); 257] } =>
            "inputs has 257 entries";
        CompleteCompactionRequest { outputs: [message!(CompactionOutput { binlogs: binlogs() })] } =>
            "outputs[0].binlogs[0].kind has the unknown value 0";
    }
    assert_validation! {
        check;
        GetFlushStateRequest { until_segment_id: 7_u64 } => VALID;
        GetFlushStateRequest { collection_id: 1_u64, segment_ids: [7] } => VALID;
        GetFlushStateRequest { collection_id: 1_u64 } => "until_segment_id is 0";
        GetFlushStateRequest { segment_ids: [7] } => "collection_id is 0";
        GetFlushStateRequest { collection_id: 1_u64, segment_ids: [7; 257] } => "segment_ids has 257 entries";
        ListSegmentsRequest { states: [1, 4] } => VALID;
        ListSegmentsRequest { states: [0] } => "states contains an unspecified state";
        ListSegmentsRequest { states: [6] } => "states has the unknown value 6";
        ListSegmentsRequest { states: [1; 6] } => "states has 6 entries";
        GetSegmentInfoRequest { segment_ids: [1; 256] } => VALID;
        GetSegmentInfoRequest { segment_ids: [1; 257] } => "segment_ids has 257 entries";
        GetRecoveryInfoRequest { page: long_token() } => "page.token has 1025 bytes";
        ListChannelsRequest { page: long_token() } => "page.token has 1025 bytes";
    }
}

#[test]
fn index_and_metric_types_are_parsed_by_name() {
    let request = message!(CreateIndexRequest {
        index_type: "HNSW",
        metric_type: "L2"
    });
    let Command::Coordinator(CoordinatorCommand::Index(IndexCommand::Create(create))) =
        request.proposal().unwrap().command
    else {
        panic!("expected a command that creates an index");
    };
    assert_eq!(
        (create.index_type, create.metric_type),
        (IndexType::Hnsw, Some(MetricType::L2))
    );
}

#[test]
fn malformed_index_request_names_the_field() {
    assert_validation! {
        proposal;
        CreateIndexRequest {} => "index_type is not one of AUTOINDEX, FLAT, IVF_FLAT, ";
        CreateIndexRequest { metric_type: "cosine" } => "metric_type is not one of L2, IP, COSINE, ";
        CreateIndexRequest { field: text(256) } => "field has 256 bytes";
        AlterIndexRequest { remove: [text(256)] } => "remove[0] has 256 bytes";
        DropIndexRequest { collection: text(256) } => "collection has 256 bytes";
    }
    assert_validation! {
        check;
        DescribeIndexRequest {} => "name is empty; name the index";
        DescribeIndexRequest { name: text(256) } => "name has 256 bytes";
        ListIndexesRequest { page: long_token() } => "page.token has 1025 bytes";
        GetIndexBuildProgressRequest {} => "name is empty";
        GetSegmentIndexStateRequest { name: "i", segment_ids: [1; 1_001] } =>
            "segment_ids has 1001 entries; at most 1000 are allowed";
        GetSegmentIndexStateRequest { name: "i", page: long_token() } => "page.token has 1025 bytes";
        GetIndexStatisticsRequest { database: text(256) } => "database has 256 bytes";
    }
}

#[test]
fn malformed_query_request_names_the_field() {
    let no_partitions = "partitions is empty; name at least one partition, or request the whole collection";
    assert_validation! {
        proposal;
        LoadCollectionRequest { collection: "books" } => VALID;
        LoadCollectionRequest { database: text(256) } => "database has 256 bytes";
        LoadCollectionRequest { collection: text(256) } => "collection has 256 bytes";
        LoadCollectionRequest { resource_groups: [text(1), text(256)] } =>
            "resource_groups[1] has 256 bytes; at most 255 are allowed";
        LoadCollectionRequest { resource_groups: vec![text(1); 17] } =>
            "resource_groups has 17 entries; at most 16 are allowed";
        ReleaseCollectionRequest { collection: text(256) } => "collection has 256 bytes";
        LoadPartitionsRequest { collection: "books" } => no_partitions;
        LoadPartitionsRequest { partitions: vec![text(1); 4_097] } =>
            "partitions has 4097 entries; at most 4096 are allowed";
        ReleasePartitionsRequest { collection: "books" } => no_partitions;
        ReleasePartitionsRequest { partitions: [text(256)] } => "partitions[0] has 256 bytes";
        CreateResourceGroupRequest { name: text(256) } => "name has 256 bytes";
        DropResourceGroupRequest { name: text(256) } => "name has 256 bytes";
        TransferNodeRequest { node: text(256) } => "node has 256 bytes";
        TransferNodeRequest { resource_group: text(256) } => "resource_group has 256 bytes";
        TransferReplicaRequest { source_resource_group: text(256) } => "source_resource_group has 256 bytes";
        TransferReplicaRequest { target_resource_group: text(256) } => "target_resource_group has 256 bytes";
        ResumeBalanceRequest {} => VALID;
    }
    assert_validation! {
        check;
        GetLoadStateRequest { collection: text(256) } => "collection has 256 bytes";
        GetLoadStateRequest { partitions: [text(256)] } => "partitions[0] has 256 bytes";
        ShowLoadCollectionsRequest { database: text(256) } => "database has 256 bytes";
        ShowLoadCollectionsRequest { page: long_token() } => "page.token has 1025 bytes";
        ShowLoadPartitionsRequest { page: long_token() } => "page.token has 1025 bytes";
        GetReplicasRequest { collection: text(256) } => "collection has 256 bytes";
        GetShardLeadersRequest { collection: text(256) } => "collection has 256 bytes";
        ListLoadedSegmentsRequest { collection: "books" } => "replica_id is 0; GetReplicas returns the ids";
        ListLoadedSegmentsRequest { replica_id: 1_u64, page: long_token() } => "page.token has 1025 bytes";
        DescribeResourceGroupRequest { name: text(256) } => "name has 256 bytes";
    }
}
