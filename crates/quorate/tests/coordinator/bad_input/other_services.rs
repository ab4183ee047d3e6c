//! Bad input for the services that involve no collection and no worker: `Clients`, `Ids`, `Timestamps`,
//! `Watch`, `Writes`, `Cluster`, `Members`, `Tables` and `Roles`.
//! A case is `"label" Request { fields } => code, invalid field or reason, part of the message`.

use quorate_api::v1;
use quorate_api::v1::write_request::Write;
use tonic::Code::{AlreadyExists, InvalidArgument};

use super::{Case, Expected, Fixture, TOO_LONG, UNKNOWN, long, many, unregistered_id};
use crate::cluster::database;

pub(super) fn cases(fixture: &Fixture) -> Vec<Case> {
    let groups = [clients(), writes(), membership_and_roles(fixture)];
    groups.into_iter().flatten().collect()
}

fn clients() -> Vec<Case> {
    cases! {
        "no client id" RegisterRequest {} => InvalidArgument, "client_id", "has 0 bytes; it must have 16";
        "a long id" RegisterRequest { client_id: many(1) }
            => InvalidArgument, "client_id", "has 10000 bytes; it must have 16";

        "a count of zero ids" AllocIdRequest {}
            => InvalidArgument, "INVALID_PARAMETER", "count must be from 1 to 1000000";
        "too many ids" AllocIdRequest { count: u64::MAX }
            => InvalidArgument, "INVALID_PARAMETER", "count must be from 1 to 1000000";
        "a client that never registered" AllocIdRequest { count: 1, request: unregistered_id() }
            => Aborted, "CLIENT_UNKNOWN", "is not registered, or was evicted";

        "no timestamps" AllocTimestampRequest {}
            => InvalidArgument, "count", "is 0; it must be from 1 to 262144";
        "too many timestamps" AllocTimestampRequest { count: u32::MAX }
            => InvalidArgument, "count", "is 4294967295; it must be from 1 to 262144";

        "both the state and a start revision" WatchRequest { with_state: true, from_revision: 1 }
            => InvalidArgument, "with_state", "cannot be combined with from_revision; choose one";
        "an unknown kind" WatchRequest { kinds: vec![1, 99] }
            => InvalidArgument, "kinds[1]", "has the unknown value 99; the client may be from a newer release";
        "many kinds" WatchRequest { kinds: many(1) }
            => InvalidArgument, "kinds", "has 10000 entries; at most 8 are allowed";
    }
}

/// A write in a stream fails like the unary call, but the reported field is prefixed with the write's name.
fn writes() -> Vec<Case> {
    let write = |case, write, want: Expected| {
        let message = v1::WriteRequest { tag: 1, write };
        Case::new::<_, v1::WriteResponse>("WriteRequest", case, vec![message], want)
    };
    let long = Write::CreateDatabase(database(&long()));
    let taken = Write::CreateDatabase(database("db"));
    vec![
        write("no write", None, (InvalidArgument, "write", "is missing")),
        write(
            "a long name",
            Some(long),
            (InvalidArgument, "create_database.name", TOO_LONG),
        ),
        write(
            "a name that is taken",
            Some(taken),
            (AlreadyExists, "DATABASE_EXISTS", "database \"db\" already exists"),
        ),
    ]
}

fn membership_and_roles(fixture: &Fixture) -> Vec<Case> {
    let node = fixture.node;
    cases! {
        "an unknown node" TransferLeadershipRequest { to: UNKNOWN }
            => InvalidArgument, "to", "node 999999 is not a voter of this cluster";

        "no nodes" ChangeMembersRequest {}
            => InvalidArgument, "promote", "and remove are both empty; name a node";
        "many nodes" ChangeMembersRequest { remove: many(1) }
            => InvalidArgument, "remove", "has 10000 node ids; at most 64 are allowed";
        "a node both promoted and removed" ChangeMembersRequest { promote: vec![node], remove: vec![node] }
            => InvalidArgument, "remove", "which is also in promote";
        "an unknown node" ChangeMembersRequest { promote: vec![UNKNOWN] }
            => NotFound, "MEMBER_NOT_FOUND", "no member has the node id 999999";
        "the last voter" ChangeMembersRequest { remove: vec![node] }
            => FailedPrecondition, "QUORUM_AT_RISK", "the last voter cannot be removed";

        "no name" AddPendingMemberRequest {}
            => InvalidArgument, "name", "is invalid";
        "no port" AddPendingMemberRequest { name: "d".to_owned(), peer_address: "d".to_owned() }
            => InvalidArgument, "peer_address", "is invalid";

        "no candidate id" RoleHeartbeatRequest {}
            => InvalidArgument, "candidate_id", "must be 16 random bytes";
        "a long name" RoleHeartbeatRequest { candidate_id: vec![1; 16], name: long() }
            => InvalidArgument, "name", TOO_LONG;
        "no TTL" RoleHeartbeatRequest { candidate_id: vec![1; 16], role: "db".to_owned(), name: "a".to_owned() }
            => InvalidArgument, "INVALID_PARAMETER", "ttl_ms must be from 1000 to 30000";
        "a long name" WaitRoleRequest { role: long() }
            => InvalidArgument, "role", TOO_LONG;
        "no table" ListTableRowsRequest {} => InvalidArgument, "table", "a name without a slash";
        "a slash" ListTableRowsRequest { table: "a/b".to_owned() } => InvalidArgument, "table", "a name without a slash";
        "a long name" ListRolesRequest { role: Some(long()) }
            => InvalidArgument, "role", TOO_LONG;
        "a long name" TransferRoleRequest { to: long() }
            => InvalidArgument, "to", TOO_LONG;
        "an unknown role" TransferRoleRequest { role: "db".to_owned() }
            => InvalidArgument, "INVALID_PARAMETER", "names no role that has candidates";
    }
}
