//! Invalid requests and their expected errors, for the gRPC services `Root` and `StaleRoot`.
//! A case is `"label" Request { fields } => code, invalid field or reason, part of the message`.
//! `long()` is a string of 10,000 bytes and `many` makes a list of 10,000 items.

use quorate_api::v1;

use super::{BAD_TOKEN, Case, TOO_LONG, UNKNOWN, invalid_token, long, many, string, unregistered_id};
use crate::cluster::schema;

pub(super) fn cases() -> Vec<Case> {
    let groups = [databases(), collections(), partitions(), aliases()];
    groups.into_iter().flatten().collect()
}

fn oversized_page() -> Option<v1::Page> {
    let (rows, token) = (1_001, string(""));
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
        "a name that is taken" CreateDatabaseRequest { name: string("db") }
            => AlreadyExists, "DATABASE_EXISTS", "database \"db\" already exists";
        "many properties" CreateDatabaseRequest {
            properties: (0..10_000).map(|key| (key.to_string(), string(""))).collect(),
        } => InvalidArgument, "properties", "has 10000 entries; at most 64 are allowed";
        "an incomplete request id" CreateDatabaseRequest { name: string("x"), request: Some(v1::RequestId::default()) }
            => InvalidArgument, "request.client_id", "has 0 bytes; it must have 16";
        "a client that never registered" CreateDatabaseRequest { name: string("x"), request: unregistered_id() }
            => Aborted, "CLIENT_UNKNOWN", "is not registered, or was evicted";

        "a long name" DropDatabaseRequest { name: long() } => InvalidArgument, "name", TOO_LONG;
        "the default database" DropDatabaseRequest {}
            => FailedPrecondition, "DATABASE_IS_DEFAULT", "cannot be dropped";
        "a database with collections" DropDatabaseRequest { name: string("db") }
            => FailedPrecondition, "DATABASE_NOT_EMPTY", "the database \"db\" still has collections";

        "a long name" AlterDatabaseRequest { name: long() } => InvalidArgument, "name", TOO_LONG;
        "an unknown database" AlterDatabaseRequest { name: string("none") }
            => NotFound, "DATABASE_NOT_FOUND", "there is no database \"none\"";
        "many keys" AlterDatabaseRequest { remove: many(string("k")) }
            => InvalidArgument, "remove", "has 10000 entries; at most 64 are allowed";
        "a key that is set and removed" AlterDatabaseRequest {
            set: [(string("k"), string("v"))].into(), remove: vec![string("k")],
        } => InvalidArgument, "INVALID_PARAMETER", "remove.k is both set and removed";

        "a long name" DescribeDatabaseRequest { name: long() } => InvalidArgument, "name", TOO_LONG;
        "an unknown database" DescribeDatabaseRequest { name: string("none") }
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
        "no schema" CreateCollectionRequest { name: string("x") } => InvalidArgument, "schema", "is missing";
        "no fields" CreateCollectionRequest { name: string("x"), schema: schema_of(vec![]) }
            => InvalidArgument, "INVALID_SCHEMA", "it has no fields";
        "many fields" CreateCollectionRequest { name: string("x"), schema: schema_of(many(v1::Field::default())) }
            => InvalidArgument, "schema.fields", "has 10000 entries; at most 64 are allowed";
        "many shards" CreateCollectionRequest { name: string("x"), schema: Some(schema()), shards: 10_000 }
            => InvalidArgument, "INVALID_PARAMETER", "shards must be from 1 to 16";
        "an unknown database" CreateCollectionRequest {
            database: string("none"), name: string("x"), schema: Some(schema()),
        } => NotFound, "DATABASE_NOT_FOUND", "there is no database \"none\"";
        "another definition under the same name" CreateCollectionRequest { name: string("books"), schema: Some(schema()), shards: 2 }
            => AlreadyExists, "COLLECTION_EXISTS", "with a different definition";
        "the name of an alias" CreateCollectionRequest { name: string("novels"), schema: Some(schema()) }
            => FailedPrecondition, "COLLECTION_ALIAS_CONFLICT", "an alias already has this name";

        "a long name" DropCollectionRequest { name: long() } => InvalidArgument, "name", TOO_LONG;
        "an alias" DropCollectionRequest { name: string("novels") }
            => FailedPrecondition, "COLLECTION_ALIAS_CONFLICT", "the name is an alias";
        "a collection with an alias" DropCollectionRequest { name: string("books") }
            => FailedPrecondition, "COLLECTION_ALIAS_CONFLICT", "aliases point at the collection";

        "a long name" AlterCollectionRequest { name: long() } => InvalidArgument, "name", TOO_LONG;
        "a long description" AlterCollectionRequest { name: string("books"), description: Some(long()) }
            => InvalidArgument, "description", "has 10000 bytes; at most 1024 are allowed";
        "many keys" AlterCollectionRequest { name: string("books"), remove: many(string("k")) }
            => InvalidArgument, "remove", "has 10000 entries; at most 64 are allowed";
        "an unknown collection" AlterCollectionRequest { name: string("none") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\" in database \"default\"";

        "a long name" RenameCollectionRequest { name: string("papers"), new_name: long() }
            => InvalidArgument, "new_name", TOO_LONG;
        "an unknown collection" RenameCollectionRequest { name: string("none"), new_name: string("x") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\" in database \"default\"";
        "an unknown database" RenameCollectionRequest {
            name: string("papers"), new_name: string("x"), new_database: string("none"),
        } => NotFound, "DATABASE_NOT_FOUND", "there is no database \"none\"";
        "a name that is taken" RenameCollectionRequest { name: string("papers"), new_name: string("books") }
            => AlreadyExists, "COLLECTION_EXISTS", "collection \"books\" already exists in database";
        "a rename to the same name" RenameCollectionRequest { name: string("papers"), new_name: string("papers") }
            => InvalidArgument, "INVALID_PARAMETER", "new_name is the same as the current name";

        "neither name nor id" DescribeCollectionRequest {}
            => InvalidArgument, "name", "is empty; name the collection";
        "a long name" DescribeCollectionRequest { name: long() } => InvalidArgument, "name", TOO_LONG;
        "an unknown name" DescribeCollectionRequest { name: string("none") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\" in database \"default\"";
        "an unknown id" DescribeCollectionRequest { collection_id: UNKNOWN }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection with id 999999";
        "a long name" HasCollectionRequest { name: long() } => InvalidArgument, "name", TOO_LONG;

        "a long name" ListCollectionsRequest { database: long() } => InvalidArgument, "database", TOO_LONG;
        "an unknown database" ListCollectionsRequest { database: string("none") }
            => NotFound, "DATABASE_NOT_FOUND", "there is no database \"none\"";
        "an invalid page token" ListCollectionsRequest { page: invalid_token() }
            => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;
    }
}

fn partitions() -> Vec<Case> {
    cases! {
        "a long name" CreatePartitionRequest { collection: string("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "an invalid name" CreatePartitionRequest { collection: string("books"), name: string("a b") }
            => InvalidArgument, "INVALID_NAME", "may contain only letters, digits, underscores and hyphens";
        "an unknown collection" CreatePartitionRequest { collection: string("none"), name: string("x") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\"";

        "a long name" DropPartitionRequest { collection: string("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "an unknown collection" DropPartitionRequest { collection: string("none"), name: string("x") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\"";
        "the default partition" DropPartitionRequest { collection: string("books"), name: string("_default") }
            => FailedPrecondition, "PARTITION_FIXED", "the default partition cannot be dropped";

        "a long name" DescribePartitionRequest { collection: string("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "an unknown partition" DescribePartitionRequest { collection: string("books"), name: string("none") }
            => NotFound, "PARTITION_NOT_FOUND", "there is no partition \"none\" in collection \"books\"";
        "a long name" HasPartitionRequest { collection: string("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "an unknown collection" HasPartitionRequest { collection: string("none"), name: string("x") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\"";

        "a long name" ListPartitionsRequest { collection: long() } => InvalidArgument, "collection", TOO_LONG;
        "an unknown collection" ListPartitionsRequest { collection: string("none") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\"";
        "an invalid page token" ListPartitionsRequest { collection: string("books"), page: invalid_token() }
            => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;
    }
}

fn aliases() -> Vec<Case> {
    cases! {
        "a long name" CreateAliasRequest { collection: string("books"), alias: long() }
            => InvalidArgument, "alias", TOO_LONG;
        "an unknown collection" CreateAliasRequest { collection: string("none"), alias: string("x") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\"";
        "the name of a collection" CreateAliasRequest { collection: string("books"), alias: string("papers") }
            => FailedPrecondition, "ALIAS_COLLECTION_CONFLICT", "is already named \"papers\"; choose another";
        "an alias that points elsewhere" CreateAliasRequest { collection: string("papers"), alias: string("novels") }
            => AlreadyExists, "ALIAS_EXISTS", "points at collection \"books\"; alter it to move it";

        "a long name" DropAliasRequest { alias: long() } => InvalidArgument, "alias", TOO_LONG;
        "an unknown database" DropAliasRequest { database: string("none"), alias: string("novels") }
            => NotFound, "DATABASE_NOT_FOUND", "there is no database \"none\"";

        "a long name" AlterAliasRequest { collection: string("books"), alias: long() }
            => InvalidArgument, "alias", TOO_LONG;
        "an unknown alias" AlterAliasRequest { collection: string("books"), alias: string("none") }
            => NotFound, "ALIAS_NOT_FOUND", "there is no alias \"none\" in database \"default\"";
        "an unknown collection" AlterAliasRequest { collection: string("none"), alias: string("novels") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\"";

        "a long name" DescribeAliasRequest { alias: long() } => InvalidArgument, "alias", TOO_LONG;
        "an unknown alias" DescribeAliasRequest { alias: string("none") }
            => NotFound, "ALIAS_NOT_FOUND", "there is no alias \"none\" in database \"default\"";
        "a long name" HasAliasRequest { alias: long() } => InvalidArgument, "alias", TOO_LONG;

        "a long name" ListAliasesRequest { collection: long() } => InvalidArgument, "collection", TOO_LONG;
        "an unknown collection" ListAliasesRequest { collection: string("none") }
            => NotFound, "COLLECTION_NOT_FOUND", "there is no collection \"none\"";
        "an invalid page token" ListAliasesRequest { page: invalid_token() }
            => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;
    }
}
