//! Converts memberships between openraft's type and the stored format.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_format::envelope::DecodeError;
use quorate_format::raft::{Membership as Stored, RaftMetadata as _};
use quorate_types::{Member, NodeId};

use super::types::Membership;

#[derive(Debug, thiserror::Error)]
pub(crate) enum MembershipError {
    #[error("a membership cannot be read")]
    Open(#[from] DecodeError),
    #[error("a membership is inconsistent: {0}")]
    Inconsistent(String),
}

pub(crate) fn encode(membership: &Membership) -> Bytes {
    let configs = membership.get_joint_config().clone();
    // Store the map's key as the node id, because openraft's test suite uses default members.
    let members = membership.nodes().map(|(node, member)| Member {
        node: *node,
        ..member.clone()
    });
    Stored {
        configs,
        members: members.collect(),
    }
    .encode()
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Membership, MembershipError> {
    let Stored { configs, members } = Stored::decode(bytes)?;
    let nodes = members.into_iter().map(|member| (member.node, member));
    // Undo what `encode` does to a default member.
    let is_default = |member: &Member| {
        *member
            == Member {
                node: member.node,
                ..Member::default()
            }
    };
    let nodes = nodes.map(|(node, member)| {
        (
            node,
            if is_default(&member) {
                Member::default()
            } else {
                member
            },
        )
    });
    let nodes: std::collections::BTreeMap<_, Member> = nodes.collect();
    Membership::new(configs, nodes).map_err(|error| MembershipError::Inconsistent(error.to_string()))
}

/// Whether the predicate `has` is true for a majority of every voter set.
pub(crate) fn is_majority(voter_sets: &[BTreeSet<NodeId>], has: impl Fn(&NodeId) -> bool) -> bool {
    let has_majority =
        |voters: &BTreeSet<NodeId>| voters.iter().filter(|voter| has(voter)).count() > voters.len() / 2;
    !voter_sets.is_empty() && voter_sets.iter().all(has_majority)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_types::{Incarnation, MemberName};

    use super::*;

    #[test]
    fn a_majority_is_needed_in_every_voter_set() {
        let cases: &[(&str, &[&[u64]], [u64; 2], bool)] = &[
            ("no voters", &[], [1, 2], false),
            ("two of two", &[&[1, 2]], [1, 2], true),
            ("two of three", &[&[1, 2, 3]], [1, 2], true),
            ("two of four", &[&[1, 2, 3, 4]], [1, 2], false),
            ("two of five", &[&[1, 2, 3, 4, 5]], [1, 2], false),
            ("a voter and a learner", &[&[1, 2, 3]], [1, 4], false),
            (
                "a majority of both joint sets",
                &[&[1, 2, 3], &[1, 2, 4]],
                [1, 2],
                true,
            ),
            ("only the old set", &[&[1, 2, 3], &[1, 3, 4]], [1, 2], false),
            ("only the new set", &[&[1, 3, 4], &[1, 2, 3]], [1, 2], false),
        ];
        for (name, sets, pair, want) in cases {
            let sets = sets.iter().map(|set| set.iter().copied().map(NodeId).collect());
            let got = is_majority(&sets.collect::<Vec<_>>(), |voter| pair.contains(&voter.0));
            assert_eq!(got, *want, "{name}");
        }
    }

    #[test]
    fn a_joint_membership_with_a_learner_round_trips() {
        let set = |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
        let member = |node: u64| Member {
            node: NodeId(node),
            name: MemberName::new(format!("replica-{node}")).expect("a name"),
            incarnation: Incarnation(u128::from(node)),
            peer_address: format!("10.0.0.{node}:2380"),
            liveness_address: format!("10.0.0.{node}:2382"),
            client_address: format!("10.0.0.{node}:2379"),
        };
        let nodes: BTreeMap<NodeId, Member> = (1..=5).map(|node| (NodeId(node), member(node))).collect();
        let membership = Membership::new(vec![set(&[1, 2, 3]), set(&[2, 3, 4])], nodes).expect("consistent");
        assert_eq!(decode(&encode(&membership)).expect("readable"), membership);
    }

    #[test]
    fn a_voter_without_an_address_is_rejected() {
        let stored = Stored {
            configs: vec![[NodeId(1)].into()],
            members: Vec::new(),
        };
        assert!(matches!(
            decode(&stored.encode()),
            Err(MembershipError::Inconsistent(_))
        ));
        assert!(matches!(decode(b""), Err(MembershipError::Open(_))));
    }
}
