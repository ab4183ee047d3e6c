//! Invalid requests and their expected errors, for the gRPC service `Query`.
//! A case is `"label" Request { fields } => code, invalid field or reason, part of the message`.
//! `long()` is a string of 10,000 bytes and `many` makes a list of 10,000 items.

use quorate_api::v1;

use super::{
    BAD_TOKEN, Case, Fixture, TOO_LONG, UNKNOWN, invalid_token, long, many, string, unregistered_id,
};

const NO_COLLECTION: &str = "there is no collection \"none\" in database \"default\"";
const NO_PARTITION: &str = "there is no partition \"none\" in collection \"books\"";
const NO_GROUP: &str = "there is no resource group \"none\"";
const NOT_LOADED: &str = "the collection \"papers\" is not loaded; load it first";

pub(super) fn cases(fixture: &Fixture) -> Vec<Case> {
    let groups = [
        loads(),
        partitions(),
        reads(fixture),
        resource_groups(),
        balance(),
    ];
    groups.into_iter().flatten().collect()
}

fn loads() -> Vec<Case> {
    cases! {
        "a long name" LoadCollectionRequest { collection: long() } => InvalidArgument, "collection", TOO_LONG;
        "an unknown collection" LoadCollectionRequest { collection: string("none") }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "many replicas" LoadCollectionRequest { collection: string("books"), replicas: 10_000 }
            => InvalidArgument, "INVALID_PARAMETER", "replicas must be from 0 to 16";
        "an unknown group" LoadCollectionRequest { collection: string("books"), resource_groups: vec![string("none")] }
            => NotFound, "RESOURCE_GROUP_NOT_FOUND", NO_GROUP;
        "many groups" LoadCollectionRequest { collection: string("books"), resource_groups: many(string("rg")) }
            => InvalidArgument, "resource_groups", "has 10000 entries; at most 16 are allowed";

        "a long name" ReleaseCollectionRequest { collection: long() }
            => InvalidArgument, "collection", TOO_LONG;
        "an unknown collection" ReleaseCollectionRequest { collection: string("none") }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
    }
}

fn partitions() -> Vec<Case> {
    cases! {
        "no partitions" LoadPartitionsRequest { collection: string("books") }
            => InvalidArgument, "partitions", "is empty; name at least one partition, or request the whole collection";
        "a long name" LoadPartitionsRequest { collection: string("books"), partitions: vec![long()] }
            => InvalidArgument, "partitions[0]", TOO_LONG;
        "an unknown partition" LoadPartitionsRequest { collection: string("books"), partitions: vec![string("none")] }
            => NotFound, "PARTITION_NOT_FOUND", NO_PARTITION;
        "many partitions" LoadPartitionsRequest { collection: string("books"), partitions: many(string("_default")) }
            => InvalidArgument, "partitions", "has 10000 entries; at most 4096 are allowed";

        "no partitions" ReleasePartitionsRequest { collection: string("books") }
            => InvalidArgument, "partitions", "is empty; name at least one partition, or request the whole collection";
        "a long name" ReleasePartitionsRequest { collection: string("books"), partitions: vec![long()] }
            => InvalidArgument, "partitions[0]", TOO_LONG;
        "an unknown name" ReleasePartitionsRequest { collection: string("books"), partitions: vec![string("none")] }
            => NotFound, "PARTITION_NOT_FOUND", NO_PARTITION;
        "many partitions" ReleasePartitionsRequest { collection: string("books"), partitions: many(string("_default")) }
            => InvalidArgument, "partitions", "has 10000 entries; at most 4096 are allowed";
    }
}

fn reads(fixture: &Fixture) -> Vec<Case> {
    cases! {
        "a long name" GetLoadStateRequest { collection: long() } => InvalidArgument, "collection", TOO_LONG;
        "an unknown collection" GetLoadStateRequest { collection: string("none") }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "an unknown partition" GetLoadStateRequest { collection: string("books"), partitions: vec![string("none")] }
            => NotFound, "PARTITION_NOT_FOUND", NO_PARTITION;
        "many partitions" GetLoadStateRequest { collection: string("books"), partitions: many(string("_default")) }
            => InvalidArgument, "partitions", "has 10000 entries; at most 4096 are allowed";

        "a long name" ShowLoadCollectionsRequest { database: long() }
            => InvalidArgument, "database", TOO_LONG;
        "an unknown database" ShowLoadCollectionsRequest { database: string("none") }
            => NotFound, "DATABASE_NOT_FOUND", "there is no database \"none\"";
        "an invalid page token" ShowLoadCollectionsRequest { page: invalid_token() }
            => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;

        "a long name" ShowLoadPartitionsRequest { collection: long() }
            => InvalidArgument, "collection", TOO_LONG;
        "a collection that is not loaded" ShowLoadPartitionsRequest { collection: string("papers") }
            => FailedPrecondition, "COLLECTION_NOT_LOADED", NOT_LOADED;
        "an invalid page token" ShowLoadPartitionsRequest { collection: string("books"), page: invalid_token() }
            => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;

        "a long name" GetReplicasRequest { collection: long() } => InvalidArgument, "collection", TOO_LONG;
        "an unknown collection" GetReplicasRequest { collection: string("none") }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "a collection that is not loaded" GetReplicasRequest { collection: string("papers") }
            => FailedPrecondition, "COLLECTION_NOT_LOADED", NOT_LOADED;

        "a long name" GetShardLeadersRequest { collection: long() }
            => InvalidArgument, "collection", TOO_LONG;
        "an unknown collection" GetShardLeadersRequest { collection: string("none") }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "a collection that is not loaded" GetShardLeadersRequest { collection: string("papers") }
            => FailedPrecondition, "COLLECTION_NOT_LOADED", NOT_LOADED;

        "a long name" ListLoadedSegmentsRequest { collection: long(), replica_id: 1 }
            => InvalidArgument, "collection", TOO_LONG;
        "no replica" ListLoadedSegmentsRequest { collection: string("books") }
            => InvalidArgument, "replica_id", "is 0; GetReplicas returns the ids";
        "an unknown replica" ListLoadedSegmentsRequest { collection: string("books"), replica_id: UNKNOWN }
            => NotFound, "REPLICA_NOT_FOUND", "the collection \"books\" has no replica 999999";
        "an invalid page token" ListLoadedSegmentsRequest {
            collection: string("books"), replica_id: fixture.replica, page: invalid_token(),
        } => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;
    }
}

fn resource_groups() -> Vec<Case> {
    cases! {
        "no name" CreateResourceGroupRequest {}
            => InvalidArgument, "INVALID_NAME", "the resource group name \"\" is empty";
        "a long name" CreateResourceGroupRequest { name: long() } => InvalidArgument, "name", TOO_LONG;
        "a name that is taken" CreateResourceGroupRequest { name: string("rg") }
            => AlreadyExists, "RESOURCE_GROUP_EXISTS", "resource group \"rg\" already exists";

        "a long name" DropResourceGroupRequest { name: long() } => InvalidArgument, "name", TOO_LONG;
        "the default group" DropResourceGroupRequest {}
            => FailedPrecondition, "RESOURCE_GROUP_IS_DEFAULT", "the default resource group cannot";
        "a group with a node" DropResourceGroupRequest { name: string("rg") }
            => FailedPrecondition, "RESOURCE_GROUP_NOT_EMPTY", "still has nodes or replicas";

        "a long name" DescribeResourceGroupRequest { name: long() } => InvalidArgument, "name", TOO_LONG;
        "an unknown group" DescribeResourceGroupRequest { name: string("none") }
            => NotFound, "RESOURCE_GROUP_NOT_FOUND", NO_GROUP;

        "a long name" TransferNodeRequest { node: long() } => InvalidArgument, "node", TOO_LONG;
        "an unknown node" TransferNodeRequest { node: string("nobody"), resource_group: string("rg") }
            => NotFound, "QUERY_NODE_NOT_FOUND", "there is no query node \"nobody\" with a live session";
        "an unknown group" TransferNodeRequest { node: string("q1"), resource_group: string("none") }
            => NotFound, "RESOURCE_GROUP_NOT_FOUND", NO_GROUP;

        "a long name" TransferReplicaRequest { collection: string("books"), target_resource_group: long() }
            => InvalidArgument, "target_resource_group", TOO_LONG;
        "an unknown collection" TransferReplicaRequest { collection: string("none") }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "an unknown group" TransferReplicaRequest { collection: string("books"), target_resource_group: string("none") }
            => NotFound, "RESOURCE_GROUP_NOT_FOUND", NO_GROUP;
        "a collection that is not loaded" TransferReplicaRequest {
            collection: string("papers"), target_resource_group: string("rg"),
        } => FailedPrecondition, "COLLECTION_NOT_LOADED", NOT_LOADED;
        "many replicas" TransferReplicaRequest { collection: string("books"), replicas: 10_000 }
            => InvalidArgument, "INVALID_PARAMETER", "replicas must be from 1 to 16";
        "more replicas than the source group has" TransferReplicaRequest {
            collection: string("books"), source_resource_group: string("rg"), replicas: 2,
        } => FailedPrecondition, "REPLICAS_TOO_FEW", "replicas in the resource group \"rg\"; request at most that many";
    }
}

/// Only the request id of these requests can be invalid.
fn balance() -> Vec<Case> {
    cases! {
        "an incomplete request id" SuspendBalanceRequest { request: Some(v1::RequestId::default()) }
            => InvalidArgument, "request.client_id", "has 0 bytes; it must have 16";
        "a client that never registered" SuspendBalanceRequest { request: unregistered_id() }
            => Aborted, "CLIENT_UNKNOWN", "is not registered, or was evicted";
        "an incomplete request id" ResumeBalanceRequest { request: Some(v1::RequestId::default()) }
            => InvalidArgument, "request.client_id", "has 0 bytes; it must have 16";
        "a client that never registered" ResumeBalanceRequest { request: unregistered_id() }
            => Aborted, "CLIENT_UNKNOWN", "is not registered, or was evicted";
    }
}
