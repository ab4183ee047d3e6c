//! Tests of changing a member's peer address.

use quorate_types::{Incarnation, MemberName};

use super::*;

fn nodes(nodes: &[u64]) -> BTreeSet<NodeId> {
    nodes.iter().copied().map(NodeId).collect()
}

/// Node 1 leads. Node 4 is a learner whose client address is on another host.
fn view(voters: &[u64]) -> ClusterView {
    let member = |node: u64| Member {
        node: NodeId(node),
        name: MemberName::new(format!("r{node}")).expect("a good name"),
        incarnation: Incarnation(node.into()),
        peer_address: format!("r{node}:2380"),
        liveness_address: format!("r{node}:2382"),
        client_address: format!("{}:2379", ["r1", "r2", "r3", "front"][node as usize - 1]),
    };
    ClusterView {
        me: NodeId(1),
        voters: nodes(voters),
        members: (1..=4).map(|node| (NodeId(node), member(node))).collect(),
        ..ClusterView::default()
    }
}

#[test]
fn a_liveness_address_equal_to_the_peer_address_moves_with_it() {
    let mut view = view(&[1, 2, 3]);
    let node = NodeId(2);
    view.members.get_mut(&node).expect("a member").liveness_address = "r2:2380".to_owned();
    for address in ["new:2380", "r2:7"] {
        let peer_address = address.to_owned();
        let new = moved_member(&view, &Relocation { node, peer_address }).expect("a free address");
        assert_eq!(new.expect("the address changes").liveness_address, address);
    }
}

#[test]
fn new_addresses_are_derived_and_checked() {
    // This peer address is valid, but the addresses derived from it have four-digit ports and are too long.
    let long = format!("{}:1", "a".repeat(258));
    let cases = [
        ("the same address", 2, "r2:2380", "unchanged"),
        ("another host", 2, "new:2380", "new:2380 new:2382 new:2379"),
        ("another port", 2, "r2:1", "r2:1 r2:2382 r2:2379"),
        ("IPv6", 2, "[::1]:7", "[::1]:7 [::1]:2382 [::1]:2379"),
        ("separate client host", 4, "new:1", "new:1 new:2382 front:2379"),
        ("not a member", 9, "new:2380", "no member has the node id 9"),
        (
            "r3's address",
            2,
            "r3:2380",
            "another listener already uses r3:2380",
        ),
        (
            "the liveness port collides on r3's host",
            2,
            "r3:1",
            "another listener already uses r3:2382",
        ),
        (
            "the member's own client address",
            2,
            "r2:2379",
            "another listener already uses r2:2379",
        ),
        (
            "the member's own client port on a new host",
            2,
            "new:2379",
            "another listener already uses new:2379",
        ),
        ("empty", 2, "", "it has no port"),
        ("invalid host name", 2, "a\"b:1", "contains a character"),
        ("too long", 2, &long, "longer than 260 bytes"),
    ];
    for (case, node, peer_address, want) in cases {
        let request = Relocation {
            node: NodeId(node),
            peer_address: peer_address.to_owned(),
        };
        let got = match moved_member(&view(&[1, 2, 3]), &request) {
            Ok(None) => "unchanged".to_owned(),
            Ok(Some(member)) => addresses(&member).map(String::as_str).join(" "),
            Err(error) => error.to_string(),
        };
        assert!(got.contains(want), "{case}: {got}");
    }
}

#[test]
fn a_majority_must_respond_at_the_new_addresses() {
    let (write, transfer) = (Some(MoveStep::Write), Some(MoveStep::TransferLeadership));
    let cases: [(&str, &[u64], u64, &[u64], Option<MoveStep>); 9] = [
        ("all respond", &[1, 2, 3], 2, &[1, 2, 3], write),
        ("moved voter silent", &[1, 2, 3], 2, &[1, 3], write),
        ("two voters silent", &[1, 2, 3], 2, &[1], None),
        ("another voter silent", &[1, 2, 3], 2, &[1, 2], write),
        ("a learner moves", &[1, 2, 3], 4, &[1, 2], write),
        ("moved leader responds", &[1, 2, 3], 1, &[1, 2], write),
        ("moved leader silent", &[1, 2, 3], 1, &[2, 3], transfer),
        ("sole voter responds", &[1], 1, &[1], write),
        ("sole voter silent", &[1], 1, &[], None),
    ];
    for (case, voters, node, responding, want) in cases {
        let got = next_step(&view(voters), NodeId(node), &nodes(responding));
        assert_eq!(got.ok(), want, "{case}");
    }
}
