//! Converts membership changes to and from the peer protocol.
//!
//! A leader that is stopping is reported as not the leader, because `Stopped` would tell the forwarding
//! replica that it is stopping itself.

use std::collections::BTreeSet;

use quorate_types::{Member, MemberName, NodeId, check_address};
use tonic::Status;

use super::{MemberChange, MemberError, NEW_VOTERS, OLD_VOTERS, Relocation};
use crate::consensus::transport::convert::{from_member, required, to_member};
use crate::consensus::transport::wire;

/// The limit on node ids in one list. No cluster has this many members.
const NODES_MAX: usize = 64;

pub(crate) fn to_request(change: &MemberChange) -> wire::ChangeMembersRequest {
    let ids = |nodes: &BTreeSet<NodeId>| nodes.iter().map(|node| node.0).collect();
    wire::ChangeMembersRequest {
        promote: ids(&change.promote),
        remove: ids(&change.remove),
        force: change.force,
        relocate: change.relocate.as_ref().map(|relocation| wire::Relocation {
            node: relocation.node.0,
            peer_address: relocation.peer_address.clone(),
        }),
    }
}

pub(crate) fn from_request(request: wire::ChangeMembersRequest) -> Result<MemberChange, Status> {
    let nodes = |ids: Vec<u64>| {
        if ids.len() > NODES_MAX {
            Err(Status::invalid_argument(format!(
                "a membership change may name at most {NODES_MAX} nodes"
            )))
        } else {
            Ok(ids.into_iter().map(NodeId).collect())
        }
    };
    Ok(MemberChange {
        promote: nodes(request.promote)?,
        remove: nodes(request.remove)?,
        force: request.force,
        relocate: request.relocate.map(from_relocation).transpose()?,
    })
}

fn from_relocation(relocation: wire::Relocation) -> Result<Relocation, Status> {
    check_address(&relocation.peer_address).map_err(|error| Status::invalid_argument(error.to_string()))?;
    Ok(Relocation {
        node: NodeId(relocation.node),
        peer_address: relocation.peer_address,
    })
}

pub(crate) fn to_response(outcome: Result<Vec<(Member, bool)>, MemberError>) -> wire::ChangeMembersResponse {
    use wire::change_members_response::Result as Wire;
    let result = match outcome {
        Ok(members) => Wire::Changed(wire::Members {
            members: members
                .iter()
                .map(|(member, is_voter)| to_member(member, *is_voter))
                .collect(),
        }),
        Err(error) => Wire::Refused(to_rejection(error)),
    };
    wire::ChangeMembersResponse { result: Some(result) }
}

pub(crate) fn from_response(
    response: wire::ChangeMembersResponse,
) -> Result<Result<Vec<(Member, bool)>, MemberError>, Status> {
    use wire::change_members_response::Result as Wire;
    Ok(match required(response.result, "result")? {
        Wire::Changed(changed) => {
            let member = |member: wire::Member| {
                let is_voter = member.voter;
                Ok((from_member(member)?, is_voter))
            };
            let members: Result<_, Status> = changed.members.into_iter().map(member).collect();
            Ok(members?)
        }
        Wire::Refused(refused) => Err(from_rejection(refused)?),
    })
}

fn to_rejection(error: MemberError) -> wire::MembersRefused {
    use wire::members_refused::Why;
    let blank = wire::Blank {};
    let why = match error {
        MemberError::NotLeader | MemberError::Stopped => Why::NotLeader(blank),
        MemberError::NotMember(node) => Why::NotMember(node.0),
        MemberError::RunsAlready { name, node } => Why::RunsAlready(wire::RunsAlready {
            name: name.to_string(),
            node: node.0,
        }),
        MemberError::Behind { node, why } => Why::Behind(wire::Behind { node: node.0, why }),
        // `Even`: the change would leave an even number of voters.
        MemberError::Even { voters } => Why::Even(voters as u64),
        MemberError::QuorumAtRisk {
            whose,
            voters,
            reachable,
            needed,
        } => Why::QuorumAtRisk(wire::QuorumAtRisk {
            future: whose == NEW_VOTERS,
            voters: voters as u64,
            reachable: reachable as u64,
            needed: needed as u64,
        }),
        MemberError::LastVoter => Why::LastVoter(blank),
        MemberError::TooMany { voters, max } => Why::TooMany(wire::TooManyVoters {
            voters: voters as u64,
            max: max as u64,
        }),
        MemberError::Address(why) => Why::Address(why),
        MemberError::Busy => Why::Busy(blank),
        MemberError::OutcomeUnknown => Why::OutcomeUnknown(blank),
    };
    wire::MembersRefused { why: Some(why) }
}

fn from_rejection(refused: wire::MembersRefused) -> Result<MemberError, Status> {
    use wire::members_refused::Why;
    let count = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
    Ok(match required(refused.why, "refused.why")? {
        Why::NotLeader(_) => MemberError::NotLeader,
        Why::NotMember(node) => MemberError::NotMember(NodeId(node)),
        Why::RunsAlready(runs) => MemberError::RunsAlready {
            name: MemberName::new(runs.name).map_err(|error| Status::invalid_argument(error.to_string()))?,
            node: NodeId(runs.node),
        },
        Why::Behind(wire::Behind { node, why }) => MemberError::Behind {
            node: NodeId(node),
            why,
        },
        Why::Even(voters) => MemberError::Even {
            voters: count(voters),
        },
        Why::QuorumAtRisk(risk) => MemberError::QuorumAtRisk {
            whose: if risk.future { NEW_VOTERS } else { OLD_VOTERS },
            voters: count(risk.voters),
            reachable: count(risk.reachable),
            needed: count(risk.needed),
        },
        Why::LastVoter(_) => MemberError::LastVoter,
        Why::TooMany(many) => MemberError::TooMany {
            voters: count(many.voters),
            max: count(many.max),
        },
        Why::Address(why) => MemberError::Address(why),
        Why::Busy(_) => MemberError::Busy,
        Why::OutcomeUnknown(_) => MemberError::OutcomeUnknown,
    })
}

#[cfg(test)]
mod tests {
    use quorate_types::Incarnation;

    use super::*;

    fn member(node: u64) -> Member {
        Member {
            node: NodeId(node),
            name: MemberName::new(format!("r{node}")).expect("a good name"),
            incarnation: Incarnation(u128::from(node) << 70),
            peer_address: format!("10.0.0.{node}:2380"),
            liveness_address: format!("10.0.0.{node}:2382"),
            client_address: format!("10.0.0.{node}:2379"),
        }
    }

    #[test]
    fn change_results_round_trip() {
        let risk = |voter_set| MemberError::QuorumAtRisk {
            whose: voter_set,
            voters: 5,
            reachable: 2,
            needed: 3,
        };
        let cases = [
            Ok(Vec::new()),
            Ok(vec![(member(1), true), (member(7), false)]),
            Err(MemberError::NotLeader),
            Err(MemberError::NotMember(NodeId(u64::MAX))),
            Err(MemberError::RunsAlready {
                name: MemberName::new("a").expect("a good name"),
                node: NodeId(3),
            }),
            Err(MemberError::Behind {
                node: NodeId(4),
                why: "it lacks 7 entries".to_owned(),
            }),
            Err(MemberError::Even { voters: 4 }),
            Err(risk(OLD_VOTERS)),
            Err(risk(NEW_VOTERS)),
            Err(MemberError::LastVoter),
            Err(MemberError::TooMany { voters: 8, max: 7 }),
            Err(MemberError::Address("another listener has a:1".to_owned())),
            Err(MemberError::Busy),
            Err(MemberError::OutcomeUnknown),
        ];
        for outcome in cases {
            let read = from_response(to_response(outcome.clone())).expect("decodes");
            assert_eq!(read, outcome);
        }
        let stopping = from_response(to_response(Err(MemberError::Stopped))).expect("decodes");
        assert_eq!(
            stopping,
            Err(MemberError::NotLeader),
            "a stopping leader is reported as not the leader"
        );
    }

    #[test]
    fn a_change_round_trips_and_is_bounded() {
        let nodes = |nodes: std::ops::Range<u64>| nodes.map(NodeId).collect();
        let change = |promote, remove| MemberChange {
            promote: nodes(promote),
            remove: nodes(remove),
            force: true,
            relocate: None,
        };
        let move_to = |address: &str| MemberChange {
            relocate: Some(Relocation {
                node: NodeId(2),
                peer_address: address.to_owned(),
            }),
            ..MemberChange::default()
        };
        for good in [
            change(0..0, 0..0),
            change(4..6, 1..2),
            change(0..64, 0..64),
            move_to("a:1"),
        ] {
            assert_eq!(from_request(to_request(&good)).expect("a change"), good);
        }
        for bad in [
            change(0..65, 0..0),
            change(0..0, 0..65),
            move_to(""),
            move_to(&"a:1".repeat(100)),
        ] {
            assert!(from_request(to_request(&bad)).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn incomplete_responses_are_rejected() {
        use wire::change_members_response::Result as Wire;
        let refused = |why| wire::ChangeMembersResponse {
            result: Some(Wire::Refused(wire::MembersRefused { why })),
        };
        let nameless = wire::Members {
            members: vec![wire::Member::default()],
        };
        let cases = [
            wire::ChangeMembersResponse { result: None },
            refused(None),
            refused(Some(wire::members_refused::Why::RunsAlready(
                wire::RunsAlready::default(),
            ))),
            wire::ChangeMembersResponse {
                result: Some(Wire::Changed(nameless)),
            },
        ];
        for response in cases {
            assert!(from_response(response.clone()).is_err(), "{response:?}");
        }
    }
}
