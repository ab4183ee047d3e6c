//! Invalid requests and their expected errors, for the gRPC services `Root` and `StaleRoot`.
//! A case is `"label" Request { fields } => code, invalid field or reason, part of the message`.
//! `n` makes a `String`, `long()` is a string of 10,000 bytes, and `many` makes a list of 10,000 items.

use quorate_api::v1;

use super::{BAD_TOKEN, Case, TOO_LONG, UNKNOWN, invalid_token, long, many, n, unregistered_id};
use crate::cluster::schema;

pub(super) fn cases() -> Vec<Case> {
    let groups = [databases(), collections(), partitions(), aliases()];
    groups.into_iter().flatten().collect()
}

fn oversized_page() -> Option<v1::Page> {
    let (rows, token) = (1_001, n(""));
    Some(v1::Page { rows, token })
}

fn long_token() -> Option<v1::Page> {
    let (rows, token) = (0, long());
    Some(v1::Page { rows, token })
}

fn schema_of(fields: Vec<v1::Field>) -> Option<v1::Schema> {
    Some(v1::Schema {
        fields,
        dynamic_fields: false,
    })
}

fn databases() -> Vec<Case> {
    cases! {
        "no name" CreateDatabaseRequest {}
            => InvalidArgument, "INVALID_NAME", "the database name \"\" is empty";
        "a long name" CreateDatabaseRequest { name: long() } => InvalidArgument, "name", TOO_LONG;
        "a name that is taken" CreateDatabaseRequest { name: n("db") }
            => AlreadyExists, "DATABASE_EXISTS", "database \"db\" already exists";
        "many properties" CreateDatabaseRequest {
            properties: (0..10_000).map(|key| (key.to_string(), n(""))).collect(),
        } => InvalidArgument, "properties", "has 10000 entries; at most 64 are allowed";
        "an incomplete request id" CreateDatabaseRequest { name: n("x"), request: Some(v1::RequestId::default()) }
            => InvalidArgument, "request.client_id", "has 0 bytes; it must have 16";
        "a client that never registered" CreateDatabaseRequest { name: n("x"), request: unregistered_id() }
            => Aborted, "CLIENT_UNKNOWN", "is not registered, or was evicted";

        "a long name" DropDatabaseRequest { name: long() } => InvalidArgument, "name", TOO_LONG;
        "the default database" DropDatabaseRequest {}
            => FailedPrecondition, "DATABASE_IS_DEFAULT", "cannot be dropped";
        "a database with collections" DropDatabaseRequest { name: n("db") }
            => FailedPrecondition, "DATABASE_NOT_EMPTY", "the database \"db\" still has collections";

        "a long name" AlterDatabaseRequest { name: long() } => InvalidArgument, "name", TOO_LONG;
        "an unknown database" AlterDatabaseRequest { name: n("none") }
            => NotFound, "DATABASE_NOT_FOUND", "there is no database \"none\"";
        "many keys" AlterDatabaseRequest { remove: many(n("k")) }
            => InvalidArgument, "remove", "has 10000 entries; at most 64 are allowed";
        "a key that is set and removed" AlterDatabaseRequest {
            set: [(n("k"), n("v"))].into(), remove: vec![n("k")],
        } => InvalidArgument, "INVALID_PARAMETER", "remove.k is both set and removed";

        "a long name" DescribeDatabaseRequest { name: long() } => InvalidArgument, "name", TOO_LONG;
        "an unknown database" DescribeDatabaseRequest { name: n("none") }
            => NotFound, "DATABASE_NOT_FOUND", "there is no database \"none\"";
        "a long name" HasDatabaseRequest { name: long() } => InvalidArgument, "name", TOO_LONG;

        "too large a page size" ListDatabasesRequest { page: oversized_page() }
            => InvalidArgument, "INVALID_PARAMETER", "page.rows must be from 0 to 1000";
        "an invalid page token" ListDatabasesRequest { page: invalid_token() }
            => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;
        "a long page token" ListDatabasesRequest { page: long_token() }
            => InvalidArgument, "page.token", "has 10000 bytes; at most 1024 are allowed";
    }
}

fn collections() -> Vec<Case> {
    cases! {
        "a long name" CreateCollectionRequest { name: long() } => InvalidArgument, "name", TOO_LONG;
        "no schema" CreateCollectionRequest { name: n("x") } => InvalidArgument, "schema", "is missing";
        "no fields" CreateCollectionRequest { name: n("x"), schema: schema_of(vec![]) }
            => InvalidArgument, "INVALID_SCHEMA", "it has no fields";
        "many fields" CreateCollectionRequest { name: n("x"), schema: schema_of(many(v1::Field::default())) }
            => InvalidArgument, "schema.fields", "has 10000 entries; at most 64 are allowed";
        "many shards" CreateCollectionRequest { name: n("x"), schema: Some(schema()), shards: 10_000 }
            => InvalidArgument, "INVALID_PARAMETER", "shards must be from 1 to 16";
        "an unknown database" CreateCollectionRequest {
            database: n("none"), name: n("x"), schema: Some(schema()),
        } => NotFound, "DATABASE_NOT_FOUND", "there is no database \"none\"";
        "another definition under the same name" CreateCollectionRequest { name: n("books"), schema: Some(schema()), shards: 2 }
            => AlreadyExists, "COLLECTION_EXISTS", "with a different definition";
        "the name of an alias" CreateCollectionRequest { name: n("novels"), schema: Some(schema()) }
            => FailedPrecondition, "COLLECTION_ALIAS_CONFLICT", "an alias already has this name";

        "a long name" DropCollectionRequest { name: long() } => InvalidArgument, "name", TOO_LONG;
        "an alias" DropCollectionRequest { name: n("novels") }
            => FailedPrecondition, "COLLECTION_ALIAS_CONFLICT", "the name is an alias";
        "a collection with an alias" DropCollectionRequest { name: n("books") }
            => FailedPrecondition, "COLLECTION_ALIAS_CONFLICT", "aliases point at the collection";

        "a long name" AlterCollectionRequest { name: long() } => InvalidArgument, "name", TOO_LONG;
        "a long description" AlterCollectionRequest { name: n("books"), description: Some(long()) }
            => InvalidArgument, "description", "has 10000 bytes; at most 1024 are allowed";
        "many keys" AlterCollectionRequest { name: n("books"), remove: many(n("k")) }
            => InvalidArgument, "remove", "has 10000 entries; at most 64 are allowed";
        "an unknown collection" AlterCollectionRequest { name: n("none") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\" in database \"default\"";

        "a long name" RenameCollectionRequest { name: n("papers"), new_name: long() }
            => InvalidArgument, "new_name", TOO_LONG;
        "an unknown collection" RenameCollectionRequest { name: n("none"), new_name: n("x") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\" in database \"default\"";
        "an unknown database" RenameCollectionRequest {
            name: n("papers"), new_name: n("x"), new_database: n("none"),
        } => NotFound, "DATABASE_NOT_FOUND", "there is no database \"none\"";
        "a name that is taken" RenameCollectionRequest { name: n("papers"), new_name: n("books") }
            => AlreadyExists, "COLLECTION_EXISTS", "collection \"books\" already exists in database";
        "a rename to the same name" RenameCollectionRequest { name: n("papers"), new_name: n("papers") }
            => InvalidArgument, "INVALID_PARAMETER", "new_name is the same as the current name";

        "neither name nor id" DescribeCollectionRequest {}
            => InvalidArgument, "name", "is empty; name the collection";
        "a long name" DescribeCollectionRequest { name: long() } => InvalidArgument, "name", TOO_LONG;
        "an unknown name" DescribeCollectionRequest { name: n("none") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\" in database \"default\"";
        "an unknown id" DescribeCollectionRequest { collection_id: UNKNOWN }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection with id 999999";
        "a long name" HasCollectionRequest { name: long() } => InvalidArgument, "name", TOO_LONG;

        "a long name" ListCollectionsRequest { database: long() } => InvalidArgument, "database", TOO_LONG;
        "an unknown database" ListCollectionsRequest { database: n("none") }
            => NotFound, "DATABASE_NOT_FOUND", "there is no database \"none\"";
        "an invalid page token" ListCollectionsRequest { page: invalid_token() }
            => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;
    }
}

fn partitions() -> Vec<Case> {
    cases! {
        "a long name" CreatePartitionRequest { collection: n("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "an invalid name" CreatePartitionRequest { collection: n("books"), name: n("a b") }
            => InvalidArgument, "INVALID_NAME", "may contain only letters, digits, underscores and hyphens";
        "an unknown collection" CreatePartitionRequest { collection: n("none"), name: n("x") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\"";

        "a long name" DropPartitionRequest { collection: n("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "an unknown collection" DropPartitionRequest { collection: n("none"), name: n("x") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\"";
        "the default partition" DropPartitionRequest { collection: n("books"), name: n("_default") }
            => FailedPrecondition, "PARTITION_FIXED", "the default partition cannot be dropped";

        "a long name" DescribePartitionRequest { collection: n("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "an unknown partition" DescribePartitionRequest { collection: n("books"), name: n("none") }
            => NotFound, "PARTITION_NOT_FOUND", "there is no partition \"none\" in collection \"books\"";
        "a long name" HasPartitionRequest { collection: n("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "an unknown collection" HasPartitionRequest { collection: n("none"), name: n("x") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\"";

        "a long name" ListPartitionsRequest { collection: long() } => InvalidArgument, "collection", TOO_LONG;
        "an unknown collection" ListPartitionsRequest { collection: n("none") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\"";
        "an invalid page token" ListPartitionsRequest { collection: n("books"), page: invalid_token() }
            => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;
    }
}

fn aliases() -> Vec<Case> {
    cases! {
        "a long name" CreateAliasRequest { collection: n("books"), alias: long() }
            => InvalidArgument, "alias", TOO_LONG;
        "an unknown collection" CreateAliasRequest { collection: n("none"), alias: n("x") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\"";
        "the name of a collection" CreateAliasRequest { collection: n("books"), alias: n("papers") }
            => FailedPrecondition, "ALIAS_COLLECTION_CONFLICT", "is already named \"papers\"; choose another";
        "an alias that points elsewhere" CreateAliasRequest { collection: n("papers"), alias: n("novels") }
            => AlreadyExists, "ALIAS_EXISTS", "points at collection \"books\"; alter it to move it";

        "a long name" DropAliasRequest { alias: long() } => InvalidArgument, "alias", TOO_LONG;
        "an unknown database" DropAliasRequest { database: n("none"), alias: n("novels") }
            => NotFound, "DATABASE_NOT_FOUND", "there is no database \"none\"";

        "a long name" AlterAliasRequest { collection: n("books"), alias: long() }
            => InvalidArgument, "alias", TOO_LONG;
        "an unknown alias" AlterAliasRequest { collection: n("books"), alias: n("none") }
            => NotFound, "ALIAS_NOT_FOUND", "there is no alias \"none\" in database \"default\"";
        "an unknown collection" AlterAliasRequest { collection: n("none"), alias: n("novels") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\"";

        "a long name" DescribeAliasRequest { alias: long() } => InvalidArgument, "alias", TOO_LONG;
        "an unknown alias" DescribeAliasRequest { alias: n("none") }
            => NotFound, "ALIAS_NOT_FOUND", "there is no alias \"none\" in database \"default\"";
        "a long name" HasAliasRequest { alias: long() } => InvalidArgument, "alias", TOO_LONG;

        "a long name" ListAliasesRequest { collection: long() } => InvalidArgument, "collection", TOO_LONG;
        "an unknown collection" ListAliasesRequest { collection: n("none") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\"";
        "an invalid page token" ListAliasesRequest { page: invalid_token() }
            => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;
    }
}
