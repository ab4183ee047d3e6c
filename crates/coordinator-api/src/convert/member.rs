//! Converts membership changes.

use std::collections::BTreeSet;

use quorate_api::v1;
use quorate_kv::{NewMember, PendingMember};
use quorate_replica::MemberChange;
use quorate_types::{MemberName, NodeId, check_address};

use super::Malformed;

/// The maximum number of node ids in one list, which is more than any cluster has members.
const NODES_MAX: usize = 64;

pub(crate) fn change_from_proto(request: v1::ChangeMembersRequest) -> Result<MemberChange, Malformed> {
    let change = MemberChange {
        promote: nodes("promote", &request.promote)?,
        remove: nodes("remove", &request.remove)?,
        force: request.force,
        relocate: None,
    };
    if change.promote.is_empty() && change.remove.is_empty() {
        return Err(Malformed::new(
            "promote",
            "and remove are both empty; name a node",
        ));
    }
    if let Some(both) = change.promote.intersection(&change.remove).next() {
        return Err(Malformed::new(
            "remove",
            format!("names node {both}, which is also in promote"),
        ));
    }
    Ok(change)
}

/// Validates a request to let a replica join as a learner.
pub(crate) fn new_member(request: v1::AddPendingMemberRequest) -> Result<NewMember, Malformed> {
    let v1::AddPendingMemberRequest { name, peer_address } = request;
    MemberName::new(name.as_str()).map_err(|error| Malformed::new("name", format!("is invalid: {error}")))?;
    if !peer_address.is_empty() {
        check_address(&peer_address)
            .map_err(|error| Malformed::new("peer_address", format!("is invalid: {error}")))?;
    }
    Ok(NewMember {
        name,
        peer_address,
        promote: false,
    })
}

pub(crate) fn pending_to_proto(pending: PendingMember) -> v1::PendingMember {
    v1::PendingMember {
        node_id: pending.node.0,
        name: pending.expected.name,
        peer_address: pending.expected.peer_address,
    }
}

fn nodes(field: &str, nodes: &[u64]) -> Result<BTreeSet<NodeId>, Malformed> {
    if nodes.len() > NODES_MAX {
        return Err(Malformed::new(
            field,
            format!("has {} node ids; at most {NODES_MAX} are allowed", nodes.len()),
        ));
    }
    if nodes.contains(&0) {
        return Err(Malformed::new(
            field,
            "names node 0, which is not a valid node id",
        ));
    }
    Ok(nodes.iter().copied().map(NodeId).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_member_needs_a_valid_name_and_address() {
        let long = "x".repeat(100_000);
        let cases = [
            ("d", "", None),
            ("d", "d:2380", None),
            ("", "d:2380", Some("name")),
            (&long, "", Some("name")),
            ("d", "http://d:2380/", Some("peer_address")),
            ("d", &long, Some("peer_address")),
        ];
        for (name, peer_address, want) in cases {
            let request = v1::AddPendingMemberRequest {
                name: name.to_owned(),
                peer_address: peer_address.to_owned(),
            };
            let field = new_member(request).err().map(|malformed| malformed.field);
            assert_eq!(field.as_deref(), want);
        }
    }

    #[test]
    fn member_changes_are_validated() {
        let request = |promote: &[u64], remove: &[u64]| v1::ChangeMembersRequest {
            promote: promote.to_vec(),
            remove: remove.to_vec(),
            force: true,
        };
        let nodes = |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect();
        let many: Vec<u64> = (1..=65).collect();
        let cases = [
            (
                "both lists",
                request(&[4, 5, 4], &[1]),
                Ok((&[4, 5][..], &[1][..])),
            ),
            ("only promote", request(&[4], &[]), Ok((&[4], &[]))),
            ("no nodes", request(&[], &[]), Err("promote")),
            ("a node in both lists", request(&[4], &[4]), Err("remove")),
            ("node 0", request(&[], &[0]), Err("remove")),
            ("too many nodes", request(&many, &[]), Err("promote")),
        ];
        for (case, request, want) in cases {
            let got = change_from_proto(request).map_err(|malformed| malformed.field);
            let want = want
                .map(|(promote, remove)| MemberChange {
                    promote: nodes(promote),
                    remove: nodes(remove),
                    force: true,
                    relocate: None,
                })
                .map_err(str::to_owned);
            assert_eq!(got, want, "{case}");
        }
    }
}
