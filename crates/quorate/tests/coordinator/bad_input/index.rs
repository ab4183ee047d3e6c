//! Invalid requests and their expected errors, for the gRPC service `Index`.
//! A case is `"label" Request { fields } => code, invalid field or reason, part of the message`.
//! `long()` is a string of 10,000 bytes and `many` makes a list of 10,000 items.

use super::{BAD_TOKEN, Case, TOO_LONG, UNKNOWN, invalid_token, long, many, string};

const NO_COLLECTION: &str = "there is no collection \"none\" in database \"default\"";
const NO_INDEX: &str = "there is no index \"none\" in collection \"books\"";
const NO_NAME: &str = "is empty; name the index";

pub(super) fn cases() -> Vec<Case> {
    let groups = [writes(), reads()];
    groups.into_iter().flatten().collect()
}

fn writes() -> Vec<Case> {
    cases! {
        "a long name" CreateIndexRequest { collection: string("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "no type" CreateIndexRequest { collection: string("books"), field: string("vector") }
            => InvalidArgument, "index_type", "is not one of AUTOINDEX, FLAT";
        "an invalid metric" CreateIndexRequest { collection: string("books"), metric_type: long() }
            => InvalidArgument, "metric_type", "is not one of L2, IP";
        "an unknown collection" CreateIndexRequest { collection: string("none"), index_type: string("HNSW") }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "an unknown field" CreateIndexRequest {
            collection: string("books"), field: string("none"), index_type: string("HNSW"),
        } => InvalidArgument, "INVALID_INDEX", "\"none\": the collection has no such field";
        "an index type that does not suit the field" CreateIndexRequest {
            collection: string("books"), field: string("id"), index_type: string("HNSW"),
        } => InvalidArgument, "INVALID_INDEX", "\"id\": this index type does not support this field";
        "a field that has an index" CreateIndexRequest {
            collection: string("books"), field: string("vector"), index_type: string("FLAT"),
        } => AlreadyExists, "INDEX_EXISTS", "its field already has another index";

        "a long name" AlterIndexRequest { collection: string("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "an unknown index" AlterIndexRequest { collection: string("books"), name: string("none") }
            => NotFound, "INDEX_NOT_FOUND", NO_INDEX;
        "many parameters" AlterIndexRequest {
            collection: string("books"), name: string("vector"), remove: many(string("k")),
        } => InvalidArgument, "remove", "has 10000 entries; at most 64 are allowed";
        "a change that needs a rebuild" AlterIndexRequest {
            collection: string("books"), name: string("vector"), set: [(string("M"), string("8"))].into(),
        } => InvalidArgument, "INVALID_INDEX", "only mmap.enabled and indexoffsetcache.enabled can change";

        "a long name" DropIndexRequest { collection: string("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "an unknown collection" DropIndexRequest { collection: string("none"), name: string("vector") }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
    }
}

fn reads() -> Vec<Case> {
    cases! {
        "no name" DescribeIndexRequest { collection: string("books") } => InvalidArgument, "name", NO_NAME;
        "a long name" DescribeIndexRequest { collection: string("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "an unknown index" DescribeIndexRequest { collection: string("books"), name: string("none") }
            => NotFound, "INDEX_NOT_FOUND", NO_INDEX;

        "a long name" ListIndexesRequest { collection: long() } => InvalidArgument, "collection", TOO_LONG;
        "an unknown collection" ListIndexesRequest { collection: string("none") }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "an invalid page token" ListIndexesRequest { collection: string("books"), page: invalid_token() }
            => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;

        "no name" GetIndexBuildProgressRequest { collection: string("books") } => InvalidArgument, "name", NO_NAME;
        "a long name" GetIndexBuildProgressRequest { collection: string("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "an unknown index" GetIndexBuildProgressRequest { collection: string("books"), name: string("none") }
            => NotFound, "INDEX_NOT_FOUND", NO_INDEX;

        "no name" GetSegmentIndexStateRequest { collection: string("books") } => InvalidArgument, "name", NO_NAME;
        "a long name" GetSegmentIndexStateRequest { collection: string("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "an unknown index" GetSegmentIndexStateRequest { collection: string("books"), name: string("none") }
            => NotFound, "INDEX_NOT_FOUND", NO_INDEX;
        "many segments" GetSegmentIndexStateRequest {
            collection: string("books"), name: string("vector"), segment_ids: many(1),
        } => InvalidArgument, "segment_ids", "has 10000 entries; at most 1000 are allowed";

        "an unknown segment" GetSegmentIndexesRequest { collection_id: UNKNOWN, segment_id: UNKNOWN }
            => NotFound, "SEGMENT_NOT_FOUND", "there is no segment 999999 in collection";

        "a long name" GetIndexStatisticsRequest { collection: long() }
            => InvalidArgument, "collection", TOO_LONG;
        "an unknown collection" GetIndexStatisticsRequest { collection: string("none") }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
    }
}
