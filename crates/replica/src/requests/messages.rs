//! Converts forwarded proposals and their results to and from the peer protocol.
//!
//! A result that is too large to send is omitted, and the follower looks it up in its own state. A leader
//! that is stopping is reported as `NotLeader`, so that the follower retries at the next leader.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorate_machine::{Outcome, decode_outcome, encode_outcome};
use quorate_types::limits::APPEND_BYTES_MAX;
use quorate_types::{Index, NodeId, Term};
use tonic::Status;

use crate::base::leadership::Leader;
use crate::base::unavailable::Unavailable;
use crate::consensus::transport::convert::required;
use crate::consensus::transport::wire;

pub(crate) const PROPOSALS_PER_MESSAGE_MAX: usize = 1_024;
/// A larger result is omitted. The limit leaves space for the envelope in a peer message.
const RESULT_BYTES_MAX: usize = APPEND_BYTES_MAX;
/// The leader caps a follower's timeout at this.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// A command that a follower forwards to the leader.
#[derive(Debug, Clone)]
pub(crate) struct Proposal {
    pub(crate) entry: Bytes,
    pub(crate) timeout: Duration, // `patience_ms` on the wire.
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AppliedProposal {
    pub(crate) index: Index,
    /// `None` if the outcome is too large to send.
    pub(crate) outcome: Option<Outcome>,
}

pub(crate) type IndexedResult = (usize, Result<AppliedProposal, Unavailable>);

pub(crate) fn to_timeout_ms(timeout: Duration) -> u32 {
    u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX)
}

pub(crate) fn from_timeout_ms(timeout_ms: u32) -> Duration {
    Duration::from_millis(timeout_ms.into()).min(TIMEOUT_MAX)
}

pub(crate) fn encode_proposals(proposals: Vec<Proposal>) -> wire::ProposeRequest {
    let to_wire = |proposal: Proposal| wire::Proposal {
        entry: proposal.entry,
        patience_ms: to_timeout_ms(proposal.timeout),
    };
    wire::ProposeRequest {
        proposals: proposals.into_iter().map(to_wire).collect(),
    }
}

pub(crate) fn decode_proposals(request: wire::ProposeRequest) -> Result<Vec<Proposal>, Status> {
    if request.proposals.len() > PROPOSALS_PER_MESSAGE_MAX {
        return Err(Status::invalid_argument(format!(
            "a message may carry at most {PROPOSALS_PER_MESSAGE_MAX} proposals"
        )));
    }
    let from_wire = |proposal: wire::Proposal| Proposal {
        entry: proposal.entry,
        timeout: from_timeout_ms(proposal.patience_ms),
    };
    Ok(request.proposals.into_iter().map(from_wire).collect())
}

/// Encodes results into one message, or several if they are large.
pub(crate) fn encode_results(
    results: Vec<IndexedResult>,
) -> impl Iterator<Item = wire::ProposeResponse> + Send {
    let proposed = results.into_iter().map(encode_result).collect();
    split_by_bytes(proposed, wire::Proposed::encoded_len, RESULT_BYTES_MAX)
        .into_iter()
        .map(|proposed| wire::ProposeResponse { proposed })
}

/// Cuts `items` into batches of at most `bytes_max`, in order; a single larger item is a batch of its own.
pub(crate) fn split_by_bytes<T>(
    items: Vec<T>,
    bytes_of: impl Fn(&T) -> usize,
    bytes_max: usize,
) -> Vec<Vec<T>> {
    let mut batches: Vec<Vec<T>> = Vec::new();
    let mut bytes = 0;
    for item in items {
        let item_bytes = bytes_of(&item);
        bytes += item_bytes;
        match batches.last_mut() {
            Some(batch) if bytes <= bytes_max => batch.push(item),
            _ => {
                bytes = item_bytes;
                batches.push(vec![item]);
            }
        }
    }
    batches
}

fn encode_result((position, result): IndexedResult) -> wire::Proposed {
    use wire::proposed::Result as Wire;
    let result = match result {
        Ok(AppliedProposal { index, outcome }) => {
            let answer = outcome
                .map(|outcome| encode_outcome(&outcome))
                .unwrap_or_default();
            Wire::Decided(wire::Decided {
                index: index.0,
                answer: if answer.len() > RESULT_BYTES_MAX {
                    Bytes::new()
                } else {
                    answer
                },
            })
        }
        Err(unavailable) => Wire::Unavailable(encode_unavailable(&unavailable)),
    };
    wire::Proposed {
        place: position as u64, // The proposal's position in its stream.
        result: Some(result),
    }
}

pub(crate) fn decode_results(response: wire::ProposeResponse) -> Result<Vec<IndexedResult>, Status> {
    response.proposed.into_iter().map(decode_result).collect()
}

fn decode_result(proposed: wire::Proposed) -> Result<IndexedResult, Status> {
    use wire::proposed::Result as Wire;
    let position = usize::try_from(proposed.place).unwrap_or(usize::MAX);
    let result = match required(proposed.result, "result")? {
        Wire::Decided(wire::Decided { index, answer }) => {
            let unreadable = || {
                Status::invalid_argument("the response cannot be decoded; the peer may run a newer release")
            };
            let outcome = match answer.is_empty() {
                true => None,
                false => Some(decode_outcome(&answer).ok_or_else(unreadable)?),
            };
            Ok(AppliedProposal {
                index: Index(index),
                outcome,
            })
        }
        Wire::Unavailable(unavailable) => Err(decode_unavailable(unavailable)?),
    };
    Ok((position, result))
}

pub(crate) fn encode_unavailable(unavailable: &Unavailable) -> wire::Unavailable {
    use wire::unavailable::Why;
    let not_leader = |term: Term, leader: Option<&Leader>| {
        Why::NotLeader(wire::NotLeader {
            term: term.0,
            leader: leader.map(|leader| wire::Leader {
                node: leader.node.0,
                client_address: leader.client_address.clone(),
            }),
        })
    };
    let why = match unavailable {
        Unavailable::NotLeader { term, leader } => not_leader(*term, leader.as_ref()),
        Unavailable::OutcomeUnknown => Why::OutcomeUnknown(wire::Blank {}), // `Blank` is an empty message.
        Unavailable::Overloaded { .. } => Why::Overloaded(wire::Blank {}),
        Unavailable::TooLarge { bytes } => Why::TooLarge(*bytes as u64),
        Unavailable::TimedOut => Why::TimedOut(wire::Blank {}),
        // The responder is stopping, not the caller, which only needs to try another replica.
        Unavailable::Stopped => not_leader(Term(0), None),
    };
    wire::Unavailable {
        why: Some(why),
        out_of_memory: unavailable.is_out_of_memory(),
        out_of_disk_space: unavailable.is_out_of_disk_space(),
    }
}

pub(crate) fn decode_unavailable(unavailable: wire::Unavailable) -> Result<Unavailable, Status> {
    use wire::unavailable::Why;
    Ok(match required(unavailable.why, "unavailable.why")? {
        Why::NotLeader(wire::NotLeader { term, leader }) => Unavailable::NotLeader {
            term: Term(term),
            leader: leader.map(|leader| Leader {
                node: NodeId(leader.node),
                client_address: leader.client_address,
            }),
        },
        Why::OutcomeUnknown(_) => Unavailable::OutcomeUnknown,
        Why::Overloaded(_) if unavailable.out_of_disk_space => Unavailable::OUT_OF_DISK_SPACE,
        Why::Overloaded(_) if unavailable.out_of_memory => Unavailable::OUT_OF_MEMORY,
        Why::Overloaded(_) => Unavailable::Overloaded {
            what: "too many requests in flight at the leader",
        },
        Why::TooLarge(bytes) => Unavailable::TooLarge {
            bytes: usize::try_from(bytes).unwrap_or(usize::MAX),
        },
        Why::TimedOut(_) => Unavailable::TimedOut,
    })
}

#[cfg(test)]
mod tests {
    use quorate_coordinator::{CoordinatorRejection, CoordinatorReply};
    use quorate_machine::{Rejection, Reply};

    use super::*;
    use crate::consensus::term::LeaderTerm;
    use crate::requests::read_index::vote_dependent::{VoteDependent, decode_read_index, encode_read_index};

    fn round_trip(results: Vec<IndexedResult>) -> Vec<IndexedResult> {
        let read = encode_results(results).map(|message| decode_results(message).expect("decodes"));
        read.flatten().collect()
    }

    #[test]
    fn batches_are_bounded_by_bytes_and_keep_the_order() {
        let cases: &[(&str, &[usize], &[&[usize]])] = &[
            ("no items", &[], &[]),
            ("one item", &[1], &[&[1]]),
            ("all fit", &[1, 2, 7], &[&[1, 2, 7]]),
            ("one byte over the limit", &[1, 2, 8], &[&[1, 2], &[8]]),
            ("oversized item", &[1, 11, 1, 9], &[&[1], &[11], &[1, 9]]),
        ];
        for (name, sizes, want) in cases {
            assert_eq!(split_by_bytes(sizes.to_vec(), |size| *size, 10), *want, "{name}");
        }
    }

    #[test]
    fn proposal_results_round_trip() {
        let leader = Leader {
            node: NodeId(3),
            client_address: "c:1".to_owned(),
        };
        let applied = |outcome| {
            Ok(AppliedProposal {
                index: Index(7),
                outcome: Some(outcome),
            })
        };
        let cases = [
            (
                "accepted",
                applied(Ok(Reply::Coordinator(CoordinatorReply::IdsAllocated {
                    first: 1,
                    count: 2,
                }))),
            ),
            (
                "rejected",
                applied(Err(Rejection::Coordinator(CoordinatorRejection::DatabaseLimit))),
            ),
            (
                "too large to send",
                Ok(AppliedProposal {
                    index: Index(0),
                    outcome: None,
                }),
            ),
            (
                "another replica leads",
                Err(Unavailable::NotLeader {
                    term: Term(5),
                    leader: Some(leader),
                }),
            ),
            (
                "no leader",
                Err(Unavailable::NotLeader {
                    term: Term(5),
                    leader: None,
                }),
            ),
            ("outcome unknown", Err(Unavailable::OutcomeUnknown)),
            (
                "overloaded",
                Err(Unavailable::Overloaded {
                    what: "too many requests in flight at the leader",
                }),
            ),
            ("too large", Err(Unavailable::TooLarge { bytes: 9 })),
            ("timed out", Err(Unavailable::TimedOut)),
        ];
        for (position, (name, result)) in cases.into_iter().enumerate() {
            assert_eq!(
                round_trip(vec![(position, result.clone())]),
                [(position, result.clone())],
                "{name}"
            );
            // ReadIndex results share this error encoding. They may be valid only in one leader term.
            for required_vote in [
                None,
                Some(LeaderTerm {
                    term: Term(4),
                    leader: NodeId(3),
                }),
            ] {
                let result = result.clone().map(|proposed| VoteDependent {
                    value: proposed.index,
                    required_vote,
                });
                let read = decode_read_index(encode_read_index(result.clone())).expect(name);
                assert_eq!(read, result, "{name}");
            }
        }
    }

    #[test]
    fn an_oversized_result_is_omitted() {
        let sizes = [
            ("fits", RESULT_BYTES_MAX / 2, true),
            ("too large", RESULT_BYTES_MAX, false),
        ];
        for (case, bytes, is_sent) in sizes {
            let name = "x".repeat(bytes);
            let result = Ok(AppliedProposal {
                index: Index(1),
                outcome: Some(Err(Rejection::Coordinator(
                    CoordinatorRejection::DatabaseNotFound { name },
                ))),
            });
            let read = round_trip(vec![(0, result)]);
            let outcome = &read[0].1.as_ref().expect("the proposal was applied").outcome;
            assert_eq!(outcome.is_some(), is_sent, "{case}");
        }
    }

    #[test]
    fn a_stopping_leader_is_reported_as_not_leader() {
        let result = decode_read_index(encode_read_index(Err(Unavailable::Stopped))).expect("decodes");
        assert!(
            matches!(result, Err(Unavailable::NotLeader { leader: None, .. })),
            "{result:?}"
        );
    }

    #[test]
    fn the_timeout_is_bounded() {
        let cases = [
            ("zero", Duration::ZERO, Duration::ZERO),
            ("1.5s", Duration::from_millis(1_500), Duration::from_millis(1_500)),
            ("below 1 ms", Duration::from_micros(999), Duration::ZERO),
            ("above the cap", Duration::from_secs(u64::MAX), TIMEOUT_MAX),
        ];
        for (name, timeout, want) in cases {
            assert_eq!(from_timeout_ms(to_timeout_ms(timeout)), want, "{name}");
        }
    }

    #[test]
    fn oversized_or_incomplete_messages_are_rejected() {
        let message = |count| wire::ProposeRequest {
            proposals: vec![wire::Proposal::default(); count],
        };
        assert!(decode_proposals(message(PROPOSALS_PER_MESSAGE_MAX)).is_ok());
        assert!(decode_proposals(message(PROPOSALS_PER_MESSAGE_MAX + 1)).is_err());
        let empty = wire::Proposed::default();
        assert!(
            decode_results(wire::ProposeResponse {
                proposed: vec![empty]
            })
            .is_err()
        );
        assert!(decode_read_index(wire::ReadIndexResponse::default()).is_err());
    }
}
