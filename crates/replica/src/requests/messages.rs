//! Converts forwarded proposals and their results to and from the peer protocol.
//!
//! A result that is too large to send is omitted, and the follower looks it up in its own state. A leader that is stopping
//! is reported as not the leader, because the follower is not stopping.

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

/// Proposals in one message at most.
pub(crate) const PROPOSALS_PER_MESSAGE_MAX: usize = 1_024;
/// A larger answer does not travel. It leaves room for its envelope in one message between replicas.
const ANSWER_BYTES_MAX: usize = APPEND_BYTES_MAX;
/// However long a follower would wait: the leader holds nothing longer than this.
const PATIENCE_MAX: Duration = Duration::from_secs(60);

/// What a follower asks to be proposed.
#[derive(Debug, Clone)]
pub(crate) struct Proposal {
    pub(crate) entry: Bytes,
    pub(crate) patience: Duration,
}

/// What became of a proposal at the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Proposed {
    pub(crate) index: Index,
    /// `None` when the answer is too large to travel.
    pub(crate) outcome: Option<Outcome>,
}

/// Which proposal of a stream, and what became of it.
pub(crate) type Answered = (usize, Result<Proposed, Unavailable>);

pub(crate) fn to_patience(patience: Duration) -> u32 {
    u32::try_from(patience.as_millis()).unwrap_or(u32::MAX)
}

pub(crate) fn from_patience(patience_ms: u32) -> Duration {
    Duration::from_millis(patience_ms.into()).min(PATIENCE_MAX)
}

pub(crate) fn to_proposals(proposals: Vec<Proposal>) -> wire::ProposeRequest {
    let to_wire = |proposal: Proposal| wire::Proposal {
        entry: proposal.entry,
        patience_ms: to_patience(proposal.patience),
    };
    wire::ProposeRequest {
        proposals: proposals.into_iter().map(to_wire).collect(),
    }
}

pub(crate) fn from_proposals(request: wire::ProposeRequest) -> Result<Vec<Proposal>, Status> {
    if request.proposals.len() > PROPOSALS_PER_MESSAGE_MAX {
        return Err(Status::invalid_argument(format!(
            "a message may carry at most {PROPOSALS_PER_MESSAGE_MAX} proposals"
        )));
    }
    let from_wire = |proposal: wire::Proposal| Proposal {
        entry: proposal.entry,
        patience: from_patience(proposal.patience_ms),
    };
    Ok(request.proposals.into_iter().map(from_wire).collect())
}

/// One message for all of these; more when they are large.
pub(crate) fn to_proposed(said: Vec<Answered>) -> impl Iterator<Item = wire::ProposeResponse> + Send {
    let proposed = said.into_iter().map(to_answer).collect();
    batches(proposed, wire::Proposed::encoded_len, ANSWER_BYTES_MAX)
        .into_iter()
        .map(|proposed| wire::ProposeResponse { proposed })
}

/// Cuts into batches of at most `bytes_max`, in order; a single larger item is a batch of its own.
pub(crate) fn batches<T>(items: Vec<T>, bytes_of: impl Fn(&T) -> usize, bytes_max: usize) -> Vec<Vec<T>> {
    let mut batches: Vec<Vec<T>> = Vec::new();
    let mut bytes = 0;
    for item in items {
        let more = bytes_of(&item);
        bytes += more;
        match batches.last_mut() {
            Some(batch) if bytes <= bytes_max => batch.push(item),
            _ => {
                bytes = more;
                batches.push(vec![item]);
            }
        }
    }
    batches
}

fn to_answer((place, said): Answered) -> wire::Proposed {
    use wire::proposed::Result as Wire;
    let result = match said {
        Ok(Proposed { index, outcome }) => {
            let answer = outcome
                .map(|outcome| encode_outcome(&outcome))
                .unwrap_or_default();
            Wire::Decided(wire::Decided {
                index: index.0,
                answer: if answer.len() > ANSWER_BYTES_MAX {
                    Bytes::new()
                } else {
                    answer
                },
            })
        }
        Err(unavailable) => Wire::Unavailable(to_unavailable(&unavailable)),
    };
    wire::Proposed {
        place: place as u64,
        result: Some(result),
    }
}

pub(crate) fn from_proposed(response: wire::ProposeResponse) -> Result<Vec<Answered>, Status> {
    response.proposed.into_iter().map(from_answer).collect()
}

fn from_answer(proposed: wire::Proposed) -> Result<Answered, Status> {
    use wire::proposed::Result as Wire;
    let place = usize::try_from(proposed.place).unwrap_or(usize::MAX);
    let said = match required(proposed.result, "result")? {
        Wire::Decided(wire::Decided { index, answer }) => {
            let unreadable = || {
                Status::invalid_argument("the response cannot be decoded; the peer may run a newer release")
            };
            let outcome = match answer.is_empty() {
                true => None,
                false => Some(decode_outcome(&answer).ok_or_else(unreadable)?),
            };
            Ok(Proposed {
                index: Index(index),
                outcome,
            })
        }
        Wire::Unavailable(unavailable) => Err(from_unavailable(unavailable)?),
    };
    Ok((place, said))
}

pub(crate) fn to_unavailable(unavailable: &Unavailable) -> wire::Unavailable {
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
        Unavailable::OutcomeUnknown => Why::OutcomeUnknown(wire::Blank {}),
        Unavailable::Overloaded { .. } => Why::Overloaded(wire::Blank {}),
        Unavailable::TooLarge { bytes } => Why::TooLarge(*bytes as u64),
        Unavailable::TimedOut => Why::TimedOut(wire::Blank {}),
        // It is the answering replica that stops, not the asking one: to ask another is all that follows.
        Unavailable::Stopped => not_leader(Term(0), None),
    };
    wire::Unavailable { why: Some(why) }
}

pub(crate) fn from_unavailable(unavailable: wire::Unavailable) -> Result<Unavailable, Status> {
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
    use quorate_machine::{Refusal, Reply};

    use super::*;
    use crate::consensus::term::LeaderTerm;
    use crate::requests::read_index::conditional::{Conditional, from_read_index, to_read_index};

    /// What the asker reads of these.
    fn travelled(said: Vec<Answered>) -> Vec<Answered> {
        let read = to_proposed(said).map(|message| from_proposed(message).expect("complete"));
        read.flatten().collect()
    }

    #[test]
    fn batches_are_bounded_by_bytes_and_keep_the_order() {
        let cases: &[(&str, &[usize], &[&[usize]])] = &[
            ("none", &[], &[]),
            ("one", &[1], &[&[1]]),
            ("all fit", &[1, 2, 7], &[&[1, 2, 7]]),
            ("one too many", &[1, 2, 8], &[&[1, 2], &[8]]),
            ("a large one alone", &[1, 11, 1, 9], &[&[1], &[11], &[1, 9]]),
        ];
        for (name, sizes, want) in cases {
            assert_eq!(batches(sizes.to_vec(), |size| *size, 10), *want, "{name}");
        }
    }

    #[test]
    fn what_becomes_of_a_proposal_reads_back() {
        let leader = Leader {
            node: NodeId(3),
            client_address: "c:1".to_owned(),
        };
        let decided = |outcome| {
            Ok(Proposed {
                index: Index(7),
                outcome: Some(outcome),
            })
        };
        let cases = [
            (
                "accepted",
                decided(Ok(Reply::IdsAllocated { first: 1, count: 2 })),
            ),
            ("refused", decided(Err(Refusal::DatabaseLimit))),
            (
                "too large to travel",
                Ok(Proposed {
                    index: Index(0),
                    outcome: None,
                }),
            ),
            (
                "another leads",
                Err(Unavailable::NotLeader {
                    term: Term(5),
                    leader: Some(leader),
                }),
            ),
            (
                "nobody leads",
                Err(Unavailable::NotLeader {
                    term: Term(5),
                    leader: None,
                }),
            ),
            ("unknown", Err(Unavailable::OutcomeUnknown)),
            (
                "overloaded",
                Err(Unavailable::Overloaded {
                    what: "too many requests in flight at the leader",
                }),
            ),
            ("too large", Err(Unavailable::TooLarge { bytes: 9 })),
            ("timed out", Err(Unavailable::TimedOut)),
        ];
        for (place, (name, said)) in cases.into_iter().enumerate() {
            assert_eq!(
                travelled(vec![(place, said.clone())]),
                [(place, said.clone())],
                "{name}"
            );
            for if_follows in [
                None,
                Some(LeaderTerm {
                    term: Term(4),
                    leader: NodeId(3),
                }),
            ] {
                let said = said.clone().map(|proposed| Conditional {
                    said: proposed.index,
                    if_follows,
                });
                let read = from_read_index(to_read_index(said.clone())).expect(name);
                assert_eq!(read, said, "{name}");
            }
        }
    }

    #[test]
    fn an_answer_that_is_too_large_is_left_out() {
        let sizes = [
            ("fits", ANSWER_BYTES_MAX / 2, true),
            ("too large", ANSWER_BYTES_MAX, false),
        ];
        for (case, bytes, travels) in sizes {
            let name = "x".repeat(bytes);
            let said = Ok(Proposed {
                index: Index(1),
                outcome: Some(Err(Refusal::DatabaseNotFound { name })),
            });
            let read = travelled(vec![(0, said)]);
            let outcome = &read[0].1.as_ref().expect("decided").outcome;
            assert_eq!(outcome.is_some(), travels, "{case}");
        }
    }

    #[test]
    fn what_a_stopping_leader_says_does_not_stop_the_asker() {
        let said = from_read_index(to_read_index(Err(Unavailable::Stopped))).expect("complete");
        assert!(
            matches!(said, Err(Unavailable::NotLeader { leader: None, .. })),
            "{said:?}"
        );
    }

    #[test]
    fn patience_is_bounded() {
        let cases = [
            ("none", Duration::ZERO, Duration::ZERO),
            ("some", Duration::from_millis(1_500), Duration::from_millis(1_500)),
            ("below the unit", Duration::from_micros(999), Duration::ZERO),
            ("too much", Duration::from_secs(u64::MAX), PATIENCE_MAX),
        ];
        for (name, patience, want) in cases {
            assert_eq!(from_patience(to_patience(patience)), want, "{name}");
        }
    }

    #[test]
    fn messages_are_bounded_and_complete() {
        let message = |count| wire::ProposeRequest {
            proposals: vec![wire::Proposal::default(); count],
        };
        assert!(from_proposals(message(PROPOSALS_PER_MESSAGE_MAX)).is_ok());
        assert!(from_proposals(message(PROPOSALS_PER_MESSAGE_MAX + 1)).is_err());
        let empty = wire::Proposed::default();
        assert!(
            from_proposed(wire::ProposeResponse {
                proposed: vec![empty]
            })
            .is_err()
        );
        assert!(from_read_index(wire::ReadIndexResponse::default()).is_err());
    }
}
