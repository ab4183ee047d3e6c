//! Invalid requests and their expected errors, for the gRPC services `Pools`, `PoolItems` and `Fencing`.

use quorate_api::v1;
use quorate_api::v1::join_pool_request::Kind;

use super::{Case, TOO_LONG, UNKNOWN, long, many, string};

fn open(change: fn(&mut v1::OpenPoolSession)) -> Option<Kind> {
    let mut open = v1::OpenPoolSession {
        pool: string("p"),
        name: string("w"),
        ttl_ms: 5_000,
        ..Default::default()
    };
    change(&mut open);
    Some(Kind::Open(open))
}

pub(super) fn cases() -> Vec<Case> {
    cases! {
        "no pool" PutPoolItemRequest { key: string("k") } => InvalidArgument, "INVALID_PARAMETER", "pool is empty";
        "a space in the pool" PutPoolItemRequest { pool: string("a b"), key: string("k") }
            => InvalidArgument, "INVALID_PARAMETER", "visible ASCII";
        "a long key" PutPoolItemRequest { pool: string("p"), key: long() }
            => InvalidArgument, "INVALID_PARAMETER", "key is longer than 255 bytes";
        "a large payload" PutPoolItemRequest { pool: string("p"), key: string("k"), payload: vec![0; 65_537] }
            => InvalidArgument, "INVALID_PARAMETER", "payload is longer than 65536 bytes";
        "a large weight" PutPoolItemRequest { pool: string("p"), key: string("k"), weight: u64::MAX }
            => InvalidArgument, "INVALID_PARAMETER", "weight must be from 0 to 1000000";
        "too many items" PutPoolItemsRequest { pool: string("p"), items: many(v1::PoolItemSpec::default()) }
            => InvalidArgument, "items", "more than 256";
        "no key" PutPoolItemsRequest { pool: string("p"), items: vec![v1::PoolItemSpec::default()] }
            => InvalidArgument, "items", "key is empty";
        "a large weight" SetPoolItemWeightRequest { pool: string("p"), key: string("k"), weight: u64::MAX }
            => InvalidArgument, "INVALID_PARAMETER", "weight must be from 0 to 1000000";
        "no key" PatchPoolItemRequest { pool: string("p") } => InvalidArgument, "INVALID_PARAMETER", "key is empty";
        "a large payload" PatchPoolItemRequest { pool: string("p"), key: string("k"), payload: Some(vec![0; 65_537]) }
            => InvalidArgument, "INVALID_PARAMETER", "payload is longer than 65536 bytes";
        "a large weight" PatchPoolItemRequest { pool: string("p"), key: string("k"), weight: Some(u64::MAX) }
            => InvalidArgument, "INVALID_PARAMETER", "weight must be from 0 to 1000000";
        "no key" SetPoolItemTargetRequest { pool: string("p") } => InvalidArgument, "INVALID_PARAMETER", "key is empty";
        "no key" DeletePoolItemRequest { pool: string("p") } => InvalidArgument, "INVALID_PARAMETER", "key is empty";
        "a long prefix" ListPoolItemsRequest { prefix: long() } => InvalidArgument, "prefix", TOO_LONG;
        "a long pool" ListPoolWorkersRequest { pool: long() } => InvalidArgument, "pool", TOO_LONG;
        "a long pool" RetryPoolItemsRequest { pool: long() } => InvalidArgument, "pool", TOO_LONG;
        "an unknown worker" DrainPoolWorkerRequest { pool: string("p"), name: string("w") }
            => NotFound, "WORKER_NOT_FOUND", "w in the pool p";

        "no pool" WatchRoutesRequest {} => InvalidArgument, "pool", "1 to 255 visible ASCII";
        "a long pool" WatchRoutesRequest { pool: long() } => InvalidArgument, "pool", "1 to 255 visible ASCII";
        "a made-up position" WatchRoutesRequest { pool: string("p"), position: vec![1] }
            => InvalidArgument, "position", "not from this cluster";

        "an empty request" JoinPoolRequest {} => InvalidArgument, "kind", "is missing";
        "no open" JoinPoolRequest { kind: Some(Kind::KeepAlive(v1::KeepAlive {})) }
            => InvalidArgument, "open", "must be the first request";
        "no name" JoinPoolRequest { kind: open(|open| open.name.clear()) }
            => InvalidArgument, "INVALID_PARAMETER", "name is empty";
        "no TTL" JoinPoolRequest { kind: open(|open| open.ttl_ms = 0) }
            => InvalidArgument, "INVALID_PARAMETER", "ttl_ms must be from 1000";
        "a large capacity" JoinPoolRequest { kind: open(|open| open.capacity = u64::MAX) }
            => InvalidArgument, "open.capacity", "at most 1000000";

        "a long pool" GetPoolPolicyRequest { pool: long() } => InvalidArgument, "pool", TOO_LONG;
        "a long pool" ListPoolStandbysRequest { pool: long() } => InvalidArgument, "pool", TOO_LONG;
        "a long pool" ListPoolItemHealthRequest { pool: long() } => InvalidArgument, "pool", TOO_LONG;
        "a long search" ExplainPoolItemsRequest { search: long() } => InvalidArgument, "search", TOO_LONG;
        "an unknown state" ExplainPoolItemsRequest { states: vec![99] } => InvalidArgument, "states", "99";
        "no policy" SetPoolPolicyRequest { pool: string("p") } => InvalidArgument, "policy", "is missing";

        "an unknown session" GetTokensRequest { session_id: UNKNOWN } => Aborted, "SESSION_FENCED", "has ended";
        "too much work" GetTokensRequest { work: many(v1::Work::default()) } => InvalidArgument, "work", "512";
    }
}
