//! Tests the validation of `Query` requests, and their responses.

use quorate_replica::machine::{
    CreateCollection, DataType, FEATURE_LEVEL_MAX, Field, Machine, OpenSession, Schema, Worker, WorkerKind,
};
use quorate_types::Index;

use super::*;

fn n(text: &str) -> String {
    text.to_owned()
}

#[test]
#[allow(clippy::needless_update)] // Some cases name every field.
fn malformed_request_names_the_field() {
    let long = || "x".repeat(10_000);
    let write_error =
        |checked: Result<Proposal, Malformed>| checked.err().map(|malformed| malformed.to_string());
    let read_error = |checked: Result<(), Malformed>| checked.err().map(|malformed| malformed.to_string());
    let too_long = |field: &str| Some(format!("{field} has 10000 bytes; at most 255 are allowed"));
    let empty = Some(n(
        "partitions is empty; name at least one partition, or request the whole collection",
    ));
    let page = || {
        Some(v1::Page {
            rows: 0,
            token: long(),
        })
    };
    let token = || Some(n("page.token has 10000 bytes; at most 1024 are allowed"));
    macro_rules! write {
        ($request:ident { $($field:ident: $value:expr),* }) => {
            write_error(v1::$request { $($field: $value,)* ..Default::default() }.proposal())
        };
    }
    macro_rules! read {
        ($request:ident { $($field:ident: $value:expr),* }) => {
            read_error(v1::$request { $($field: $value,)* ..Default::default() }.check())
        };
    }
    let cases = [
        (
            write!(LoadCollectionRequest {
                collection: n("books")
            }),
            None,
        ),
        (
            write!(LoadCollectionRequest { database: long() }),
            too_long("database"),
        ),
        (
            write!(LoadCollectionRequest { collection: long() }),
            too_long("collection"),
        ),
        (
            write!(LoadCollectionRequest {
                resource_groups: vec![n("g"), long()]
            }),
            too_long("resource_groups[1]"),
        ),
        (
            write!(LoadCollectionRequest {
                resource_groups: vec![n("g"); 17]
            }),
            Some(n("resource_groups has 17 entries; at most 16 are allowed")),
        ),
        (
            write!(ReleaseCollectionRequest { collection: long() }),
            too_long("collection"),
        ),
        (
            write!(LoadPartitionsRequest {
                collection: n("books")
            }),
            empty.clone(),
        ),
        (
            write!(LoadPartitionsRequest {
                partitions: vec![n("p"); 4_097]
            }),
            Some(n("partitions has 4097 entries; at most 4096 are allowed")),
        ),
        (
            write!(ReleasePartitionsRequest {
                collection: n("books")
            }),
            empty,
        ),
        (
            write!(ReleasePartitionsRequest {
                partitions: vec![long()]
            }),
            too_long("partitions[0]"),
        ),
        (
            write!(CreateResourceGroupRequest { name: long() }),
            too_long("name"),
        ),
        (
            write!(DropResourceGroupRequest { name: long() }),
            too_long("name"),
        ),
        (write!(TransferNodeRequest { node: long() }), too_long("node")),
        (
            write!(TransferNodeRequest {
                resource_group: long()
            }),
            too_long("resource_group"),
        ),
        (
            write!(TransferReplicaRequest {
                source_resource_group: long()
            }),
            too_long("source_resource_group"),
        ),
        (
            write!(TransferReplicaRequest {
                target_resource_group: long()
            }),
            too_long("target_resource_group"),
        ),
        (
            write!(SuspendBalanceRequest {
                request: Some(v1::RequestId::default())
            }),
            Some(n("request.client_id has 0 bytes; it must have 16")),
        ),
        (write!(ResumeBalanceRequest {}), None),
        (
            read!(GetLoadStateRequest { collection: long() }),
            too_long("collection"),
        ),
        (
            read!(GetLoadStateRequest {
                partitions: vec![long()]
            }),
            too_long("partitions[0]"),
        ),
        (
            read!(ShowLoadCollectionsRequest { database: long() }),
            too_long("database"),
        ),
        (read!(ShowLoadCollectionsRequest { page: page() }), token()),
        (read!(ShowLoadPartitionsRequest { page: page() }), token()),
        (
            read!(GetReplicasRequest { collection: long() }),
            too_long("collection"),
        ),
        (
            read!(GetShardLeadersRequest { collection: long() }),
            too_long("collection"),
        ),
        (
            read!(ListLoadedSegmentsRequest {
                collection: n("books")
            }),
            Some(n("replica_id is 0; GetReplicas returns the ids")),
        ),
        (
            read!(ListLoadedSegmentsRequest {
                replica_id: 1,
                page: page()
            }),
            token(),
        ),
        (
            read!(DescribeResourceGroupRequest { name: long() }),
            too_long("name"),
        ),
    ];
    for (got, want) in cases {
        assert_eq!(got, want);
    }
}

/// A state machine with a query node, the collection "books" (two shards, loaded in two replicas) and the
/// collection "papers" (not loaded). Its next entry has index 5.
pub(in crate::convert) fn machine() -> Machine {
    let mut id = Field::new("id", DataType::Int64);
    id.primary_key = true;
    let mut vector = Field::new("vector", DataType::FloatVector);
    vector.dimension = 8;
    let schema = Schema {
        fields: vec![id, vector],
        dynamic_fields: false,
    };
    let create = |name: &str| {
        let mut create = CreateCollection::new(name, schema.clone());
        create.shards = 2;
        Command::CreateCollection(create)
    };
    let node = Worker {
        kind: WorkerKind::QueryNode,
        name: n("q1"),
        address: n("h:1"),
        zone: n("z"),
        resource_group: String::new(),
        capacity: [].into(),
    };
    let load = v1::LoadCollectionRequest {
        collection: n("books"),
        replicas: 2,
        ..Default::default()
    };
    let commands = [
        Command::RaiseFeatureLevel {
            level: FEATURE_LEVEL_MAX,
        },
        create("books"),
        create("papers"),
        Command::OpenSession(OpenSession {
            worker: node,
            ttl_ms: 9_000,
        }),
        load.proposal().expect("well-formed").command,
    ];
    let mut machine = Machine::genesis();
    for (index, command) in (0..).zip(commands) {
        let applied = machine.apply(Index(index), &command.encode(7, None));
        applied.expect("an entry").outcome.expect("accepted");
    }
    machine
}

#[test]
fn reads_report_what_is_loaded_and_where() {
    let image = machine().image();
    let state = |collection: &str, partitions: &[&str]| {
        let request = v1::GetLoadStateRequest {
            collection: n(collection),
            partitions: partitions.iter().map(|name| n(name)).collect(),
            ..Default::default()
        };
        let response = request.response(&image).map_err(|refusal| refusal.to_string())?;
        let progress = response.progress.expect("progress is set");
        Ok((progress.state(), progress.percent, progress.shards))
    };
    let cases = [
        (state("books", &[]), Ok((v1::LoadState::Loading, 0, 4))),
        (state("books", &["_default"]), Ok((v1::LoadState::Loading, 0, 4))),
        (state("papers", &[]), Ok((v1::LoadState::NotLoaded, 0, 0))),
        (
            state("books", &["p"]),
            Err(n("there is no partition \"p\" in collection \"books\"")),
        ),
        (
            state("films", &[]),
            Err(n("there is no collection \"films\" in database \"default\"")),
        ),
    ];
    for (got, want) in cases {
        assert_eq!(got, want);
    }

    let listed = v1::ShowLoadCollectionsRequest::default()
        .response(&image)
        .expect("a page");
    let names: Vec<_> = listed
        .collections
        .iter()
        .map(|loaded| (loaded.name.as_str(), loaded.replicas, loaded.partly))
        .collect();
    assert_eq!(
        (names, listed.next_token.as_str()),
        (vec![("books", 2, false)], "")
    );
    let names_of = |collection: &str| (n(collection), String::new());
    let (collection, database) = names_of("books");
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
            collection: n(collection),
            replica_id,
            ..Default::default()
        };
        let response = request.response(&image);
        response
            .map(|response| response.segments.len())
            .map_err(|refusal| refusal.to_string())
    };
    assert_eq!(segments("books", replicas[1].replica_id), Ok(0));
    assert_eq!(
        segments("books", 999),
        Err(n(
            "the collection \"books\" has no replica 999; perhaps it was released"
        ))
    );
    assert_eq!(
        segments("papers", 9),
        Err(n("the collection \"papers\" is not loaded; load it first"))
    );

    let group = v1::DescribeResourceGroupRequest::default()
        .response(&image)
        .expect("the default one");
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
