//! Converts lease requests and their results to and from the peer protocol.

use std::time::Duration;

use quorate_machine::{KvGrant, LeaseId};
use quorate_types::Revision;
use tokio::time::Instant;
use tonic::Status;

use super::kv::{Asked, KvLeaseTime, LeaseRequest, LeaseStatus};
use super::timers::{Idle, Leased};
use crate::base::unavailable::Unavailable;
use crate::consensus::transport::convert::required;
use crate::consensus::transport::wire;
use crate::requests::messages::{from_unavailable, to_patience, to_unavailable};
use crate::requests::read_index::conditional::{Conditional, from_leader_term, to_condition};

/// Questions in one call at most.
pub(crate) const QUESTIONS_PER_CALL_MAX: usize = 8_192;
/// As many idle leases as always fit in a peer message. Any others keep their full TTL.
const IDLE_LEASES_MAX: usize = 400_000;

pub(crate) fn to_questions(questions: &[LeaseRequest], patience: Duration) -> wire::AskLeasesRequest {
    let to_wire = |question: &LeaseRequest| wire::LeaseQuestion {
        lease: question.lease,
        renew: question.asked == Asked::Renew,
        connection: question.connection,
        news: to_news(question.asked),
    };
    wire::AskLeasesRequest {
        questions: questions.iter().map(to_wire).collect(),
        patience_ms: to_patience(patience),
        vouches: true,
    }
}

pub(crate) fn from_questions(request: wire::AskLeasesRequest) -> Result<Vec<LeaseRequest>, Status> {
    if request.questions.len() > QUESTIONS_PER_CALL_MAX {
        return Err(Status::invalid_argument(format!(
            "a call may carry at most {QUESTIONS_PER_CALL_MAX} lease requests"
        )));
    }
    let from_wire = |question: wire::LeaseQuestion| LeaseRequest {
        lease: question.lease,
        connection: question.connection,
        asked: match question.renew {
            true => Asked::Renew,
            false => from_news(question.news),
        },
    };
    Ok(request.questions.into_iter().map(from_wire).collect())
}

fn to_news(asked: Asked) -> Option<wire::KeeperNews> {
    use wire::keeper_news::What;
    let (what, at, host) = match asked {
        Asked::Time | Asked::Renew => return None,
        Asked::Kept { at } => (What::Kept(wire::Blank {}), at, 0),
        Asked::Broke { at, host } => (What::Broke(wire::Blank {}), at, host),
        Asked::Back { at, host } => (What::Back(wire::Blank {}), at, host),
    };
    Some(wire::KeeperNews {
        what: Some(what),
        ago_ms: u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX),
        host,
    })
}

/// News of a kind that a later release knows are a question, which harms nothing.
fn from_news(news: Option<wire::KeeperNews>) -> Asked {
    use wire::keeper_news::What;
    let Some(wire::KeeperNews { what, ago_ms, host }) = news else {
        return Asked::Time;
    };
    let now = Instant::now();
    let at = now.checked_sub(Duration::from_millis(ago_ms));
    match (what, at) {
        (Some(What::Kept(_)), Some(at)) => Asked::Kept { at },
        (Some(What::Broke(_)), Some(at)) => Asked::Broke { at, host },
        (Some(What::Back(_)), Some(at)) => Asked::Back { at, host },
        // From before this machine was started; whoever it was about has been heard of since, or never will be.
        (_, None) | (None, _) => Asked::Time,
    }
}

pub(crate) fn to_said(said: Result<Conditional<Vec<LeaseStatus>>, Unavailable>) -> wire::AskLeasesResponse {
    use wire::ask_leases_response::Result as Wire;
    use wire::lease_said::Said;
    let one = |said: LeaseStatus| wire::LeaseSaid {
        said: Some(match said {
            LeaseStatus::Absent => Said::Absent(wire::Blank {}),
            LeaseStatus::Expiring => Said::Expiring(wire::Blank {}),
            LeaseStatus::Lives(KvLeaseTime { ttl_s, left }) => Said::Lives(wire::LeaseLives {
                ttl_s,
                left_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX),
            }),
        }),
    };
    let if_follows = to_condition(&said);
    let result = match said {
        Ok(Conditional { said, .. }) => Wire::Said(wire::LeasesSaid {
            said: said.into_iter().map(one).collect(),
        }),
        Err(unavailable) => Wire::Unavailable(to_unavailable(&unavailable)),
    };
    wire::AskLeasesResponse {
        result: Some(result),
        if_follows,
    }
}

pub(crate) fn from_said(
    response: wire::AskLeasesResponse,
) -> Result<Result<Conditional<Vec<LeaseStatus>>, Unavailable>, Status> {
    use wire::ask_leases_response::Result as Wire;
    use wire::lease_said::Said;
    let one = |said: wire::LeaseSaid| {
        Ok(match required(said.said, "said")? {
            Said::Absent(_) => LeaseStatus::Absent,
            Said::Expiring(_) => LeaseStatus::Expiring,
            Said::Lives(wire::LeaseLives { ttl_s, left_ms }) => LeaseStatus::Lives(KvLeaseTime {
                ttl_s,
                left: Duration::from_millis(left_ms),
            }),
        })
    };
    Ok(match required(response.result, "result")? {
        Wire::Said(said) => Ok(Conditional {
            said: said.said.into_iter().map(one).collect::<Result<_, Status>>()?,
            if_follows: response.if_follows.map(from_leader_term),
        }),
        Wire::Unavailable(unavailable) => Err(from_unavailable(unavailable)?),
    })
}

pub(crate) fn to_idle(idle: &[Idle]) -> wire::IdleLeasesResponse {
    use wire::idle_lease::Id;
    let to_wire = |(lease, idle): &Idle| {
        let (id, granted) = match *lease {
            Leased::Session(session) => (Id::Session(session.0), 0),
            Leased::Kv(grant) => (Id::Lease(grant.lease), grant.granted.0),
        };
        wire::IdleLease {
            id: Some(id),
            granted,
            idle_ms: u64::try_from(idle.as_millis()).unwrap_or(u64::MAX),
        }
    };
    wire::IdleLeasesResponse {
        leases: idle.iter().take(IDLE_LEASES_MAX).map(to_wire).collect(),
    }
}

/// Skips kinds of leases that only a later release knows.
pub(crate) fn from_idle(response: wire::IdleLeasesResponse) -> Vec<Idle> {
    use wire::idle_lease::Id;
    let from_wire = |idle: wire::IdleLease| {
        let lease = match idle.id? {
            Id::Session(session) => Leased::Session(LeaseId(session)),
            Id::Lease(lease) => Leased::Kv(KvGrant {
                lease,
                granted: Revision(idle.granted),
            }),
        };
        Some((lease, Duration::from_millis(idle.idle_ms)))
    };
    response.leases.into_iter().filter_map(from_wire).collect()
}

#[cfg(test)]
mod tests {
    use quorate_types::{NodeId, Term};

    use super::*;
    use crate::consensus::term::LeaderTerm;

    #[test]
    fn what_is_said_reads_back() {
        let lives = |left_ms| {
            LeaseStatus::Lives(KvLeaseTime {
                ttl_s: 60,
                left: Duration::from_millis(left_ms),
            })
        };
        let cases = [
            ("nothing", Ok(vec![])),
            (
                "each kind",
                Ok(vec![
                    LeaseStatus::Absent,
                    lives(59_999),
                    LeaseStatus::Expiring,
                    lives(0),
                ]),
            ),
            ("no answer", Err(Unavailable::TimedOut)),
        ];
        for (name, said) in cases {
            let leader_term = LeaderTerm {
                term: Term(4),
                leader: NodeId(3),
            };
            for if_follows in [None, Some(leader_term)] {
                let said = said.clone().map(|said| Conditional { said, if_follows });
                let read = from_said(to_said(said.clone())).expect(name);
                assert_eq!(read, said, "{name}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn questions_read_back_and_are_bounded() {
        let at = Instant::now() - Duration::from_millis(1_500);
        let (connection, host) = (u64::MAX, 1 << 40);
        let asked = [
            (7, 0, Asked::Renew),
            (-7, 0, Asked::Time),
            (8, connection, Asked::Renew),
            (9, connection, Asked::Kept { at }),
            (i64::MIN, connection, Asked::Broke { at, host }),
            (0, connection, Asked::Back { at, host }),
        ];
        let questions = asked.map(|(lease, connection, asked)| LeaseRequest {
            lease,
            connection,
            asked,
        });
        let call = to_questions(&questions, Duration::from_secs(1));
        assert_eq!(call.patience_ms, 1_000);
        assert_eq!(from_questions(call).expect("few"), questions);
        let call = |count| wire::AskLeasesRequest {
            questions: vec![wire::LeaseQuestion::default(); count],
            ..wire::AskLeasesRequest::default()
        };
        assert!(from_questions(call(QUESTIONS_PER_CALL_MAX)).is_ok());
        assert!(from_questions(call(QUESTIONS_PER_CALL_MAX + 1)).is_err());
    }

    #[test]
    fn idle_leases_read_back_and_fit_in_a_message() {
        let longest = Duration::from_millis(u64::MAX);
        let widest = Leased::Kv(KvGrant {
            lease: i64::MIN,
            granted: Revision(u64::MAX),
        });
        let idle = [(Leased::Session(LeaseId(0)), Duration::ZERO), (widest, longest)];
        assert_eq!(from_idle(to_idle(&idle)), idle);
        let too_many = to_idle(&vec![(widest, longest); IDLE_LEASES_MAX * 2]);
        assert!(prost::Message::encoded_len(&too_many) <= quorate_types::limits::PEER_MESSAGE_BYTES_MAX);
    }

    #[test]
    fn news_that_are_not_known_are_a_question() {
        let question = wire::LeaseQuestion {
            lease: 7,
            news: Some(wire::KeeperNews::default()),
            ..wire::LeaseQuestion::default()
        };
        let call = wire::AskLeasesRequest {
            questions: vec![question],
            ..wire::AskLeasesRequest::default()
        };
        let read = from_questions(call).expect("few");
        assert_eq!(read[0].asked, Asked::Time);
    }

    #[test]
    fn answers_without_their_parts_are_refused() {
        use wire::ask_leases_response::Result as Wire;
        assert!(from_said(wire::AskLeasesResponse::default()).is_err());
        let said = vec![wire::LeaseSaid::default()];
        let response = wire::AskLeasesResponse {
            result: Some(Wire::Said(wire::LeasesSaid { said })),
            if_follows: None,
        };
        assert!(from_said(response).is_err());
    }
}
