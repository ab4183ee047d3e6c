//! Invalid requests and their expected errors, for the gRPC service `Index`.
//! A case is `"label" Request { fields } => code, invalid field or reason, part of the message`.
//! `s` makes a `String`, `long()` is a string of 10,000 bytes, and `many` makes a list of 10,000 items.

use super::{BAD_TOKEN, Case, TOO_LONG, UNKNOWN, invalid_token, long, many, s};

const NO_COLLECTION: &str = "there is no collection \"none\" in database \"default\"";
const NO_INDEX: &str = "there is no index \"none\" in collection \"books\"";
const NO_NAME: &str = "is empty; name the index";

pub(super) fn cases() -> Vec<Case> {
    let groups = [writes(), reads()];
    groups.into_iter().flatten().collect()
}

fn writes() -> Vec<Case> {
    cases! {
        "a long name" CreateIndexRequest { collection: s("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "no type" CreateIndexRequest { collection: s("books"), field: s("vector") }
            => InvalidArgument, "index_type", "is not one of AUTOINDEX, FLAT";
        "an invalid metric" CreateIndexRequest { collection: s("books"), metric_type: long() }
            => InvalidArgument, "metric_type", "is not one of L2, IP";
        "an unknown collection" CreateIndexRequest { collection: s("none"), index_type: s("HNSW") }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "an unknown field" CreateIndexRequest {
            collection: s("books"), field: s("none"), index_type: s("HNSW"),
        } => InvalidArgument, "INVALID_INDEX", "\"none\": the collection has no such field";
        "an index type that does not suit the field" CreateIndexRequest {
            collection: s("books"), field: s("id"), index_type: s("HNSW"),
        } => InvalidArgument, "INVALID_INDEX", "\"id\": this index type does not support this field";
        "a field that has an index" CreateIndexRequest {
            collection: s("books"), field: s("vector"), index_type: s("FLAT"),
        } => AlreadyExists, "INDEX_EXISTS", "its field already has another index";

        "a long name" AlterIndexRequest { collection: s("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "an unknown index" AlterIndexRequest { collection: s("books"), name: s("none") }
            => NotFound, "INDEX_NOT_FOUND", NO_INDEX;
        "many parameters" AlterIndexRequest {
            collection: s("books"), name: s("vector"), remove: many(s("k")),
        } => InvalidArgument, "remove", "has 10000 entries; at most 64 are allowed";
        "a change that needs a rebuild" AlterIndexRequest {
            collection: s("books"), name: s("vector"), set: [(s("M"), s("8"))].into(),
        } => InvalidArgument, "INVALID_INDEX", "only mmap.enabled and indexoffsetcache.enabled can change";

        "a long name" DropIndexRequest { collection: s("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "an unknown collection" DropIndexRequest { collection: s("none"), name: s("vector") }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
    }
}

fn reads() -> Vec<Case> {
    cases! {
        "no name" DescribeIndexRequest { collection: s("books") } => InvalidArgument, "name", NO_NAME;
        "a long name" DescribeIndexRequest { collection: s("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "an unknown index" DescribeIndexRequest { collection: s("books"), name: s("none") }
            => NotFound, "INDEX_NOT_FOUND", NO_INDEX;

        "a long name" ListIndexesRequest { collection: long() } => InvalidArgument, "collection", TOO_LONG;
        "an unknown collection" ListIndexesRequest { collection: s("none") }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "an invalid page token" ListIndexesRequest { collection: s("books"), page: invalid_token() }
            => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;

        "no name" GetIndexBuildProgressRequest { collection: s("books") } => InvalidArgument, "name", NO_NAME;
        "a long name" GetIndexBuildProgressRequest { collection: s("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "an unknown index" GetIndexBuildProgressRequest { collection: s("books"), name: s("none") }
            => NotFound, "INDEX_NOT_FOUND", NO_INDEX;

        "no name" GetSegmentIndexStateRequest { collection: s("books") } => InvalidArgument, "name", NO_NAME;
        "a long name" GetSegmentIndexStateRequest { collection: s("books"), name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "an unknown index" GetSegmentIndexStateRequest { collection: s("books"), name: s("none") }
            => NotFound, "INDEX_NOT_FOUND", NO_INDEX;
        "many segments" GetSegmentIndexStateRequest {
            collection: s("books"), name: s("vector"), segment_ids: many(1),
        } => InvalidArgument, "segment_ids", "has 10000 entries; at most 1000 are allowed";

        "an unknown segment" GetSegmentIndexesRequest { collection_id: UNKNOWN, segment_id: UNKNOWN }
            => NotFound, "SEGMENT_NOT_FOUND", "there is no segment 999999 in collection";

        "a long name" GetIndexStatisticsRequest { collection: long() }
            => InvalidArgument, "collection", TOO_LONG;
        "an unknown collection" GetIndexStatisticsRequest { collection: s("none") }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
    }
}
