//! Converts lease requests and their results to and from the peer protocol.
//!
//! Wire names: a `LeaseQuestion` is a request, `LeaseSaid` is its status, `patience_ms` is the timeout, and
//! `KeeperNews` is a report about the connection of the lease's holder. `vouches` says that the follower
//! checks that its vote is still `if_follows`.

use std::time::Duration;

use quorate_coordinator::LeaseId;
use quorate_kv::KvGrant;
use quorate_types::Revision;
use tokio::time::Instant;
use tonic::Status;

use super::fenced::FencedProgram;
use super::request::{KvLeaseTime, LeaseAction, LeaseRequest, LeaseStatus};
use super::timers::{IdleLease, LeaseKey};
use crate::base::unavailable::Unavailable;
use crate::consensus::transport::convert::required;
use crate::consensus::transport::wire;
use crate::consensus::transport::wire::lease_question::Fence;
use crate::requests::messages::{decode_unavailable, encode_unavailable, to_timeout_ms};
use crate::requests::read_index::vote_dependent::{VoteDependent, encode_required_vote, from_wire_vote};

pub(crate) const REQUESTS_PER_CALL_MAX: usize = 8_192;
/// The most leases whose idle time a leader reports to its successor. Any others get a full TTL again.
const IDLE_LEASES_MAX: usize = 400_000;

pub(crate) fn encode_requests(requests: &[LeaseRequest], timeout: Duration) -> wire::AskLeasesRequest {
    let to_wire = |lease_request: &LeaseRequest| wire::LeaseQuestion {
        lease: lease_request.lease,
        renew: lease_request.action == LeaseAction::Renew,
        connection: lease_request.connection,
        news: encode_holder_event(lease_request.action),
        fence: match lease_request.action {
            LeaseAction::Heartbeat { unresponsive } => Some(Fence::Heartbeat(wire::FenceHeartbeat {
                unresponsive_ms: u64::try_from(unresponsive.as_millis()).unwrap_or(u64::MAX),
            })),
            LeaseAction::StandbyWaits { standby } => {
                Some(Fence::Standby(standby.map_or(0, |program| program.lease_id(0))))
            }
            _ => None,
        },
    };
    wire::AskLeasesRequest {
        questions: requests.iter().map(to_wire).collect(),
        patience_ms: to_timeout_ms(timeout),
        vouches: true,
    }
}

pub(crate) fn decode_requests(request: wire::AskLeasesRequest) -> Result<Vec<LeaseRequest>, Status> {
    if request.questions.len() > REQUESTS_PER_CALL_MAX {
        return Err(Status::invalid_argument(format!(
            "a call may carry at most {REQUESTS_PER_CALL_MAX} lease requests"
        )));
    }
    let from_wire = |lease_request: wire::LeaseQuestion| LeaseRequest {
        lease: lease_request.lease,
        connection: lease_request.connection,
        action: match lease_request.fence {
            Some(Fence::Heartbeat(heartbeat)) => LeaseAction::Heartbeat {
                unresponsive: Duration::from_millis(heartbeat.unresponsive_ms),
            },
            Some(Fence::Standby(lease)) => LeaseAction::StandbyWaits {
                standby: FencedProgram::of(lease),
            },
            None if lease_request.renew => LeaseAction::Renew,
            None => decode_holder_event(lease_request.news),
        },
    };
    Ok(request.questions.into_iter().map(from_wire).collect())
}

fn encode_holder_event(action: LeaseAction) -> Option<wire::KeeperNews> {
    use wire::keeper_news::What;
    let (what, at, host) = match action {
        LeaseAction::TimeToLive
        | LeaseAction::Renew
        | LeaseAction::Heartbeat { .. }
        | LeaseAction::StandbyWaits { .. } => return None,
        LeaseAction::HolderRenewed { at } => (What::Kept(wire::Blank {}), at, 0),
        LeaseAction::HolderDisconnected { at, host } => (What::Broke(wire::Blank {}), at, host),
        LeaseAction::HolderReconnected { at, host } => (What::Back(wire::Blank {}), at, host),
    };
    Some(wire::KeeperNews {
        what: Some(what),
        ago_ms: u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX),
        host,
    })
}

/// A kind of report that only a newer version knows is treated as a TTL query, which is harmless.
fn decode_holder_event(news: Option<wire::KeeperNews>) -> LeaseAction {
    use wire::keeper_news::What;
    let Some(wire::KeeperNews { what, ago_ms, host }) = news else {
        return LeaseAction::TimeToLive;
    };
    let now = Instant::now();
    let at = now.checked_sub(Duration::from_millis(ago_ms));
    match (what, at) {
        (Some(What::Kept(_)), Some(at)) => LeaseAction::HolderRenewed { at },
        (Some(What::Broke(_)), Some(at)) => LeaseAction::HolderDisconnected { at, host },
        (Some(What::Back(_)), Some(at)) => LeaseAction::HolderReconnected { at, host },
        // Ignore a report of an unknown kind, or one whose age exceeds the range of the monotonic clock.
        (_, None) | (None, _) => LeaseAction::TimeToLive,
    }
}

pub(crate) fn encode_statuses(
    response: Result<VoteDependent<Vec<LeaseStatus>>, Unavailable>,
) -> wire::AskLeasesResponse {
    use wire::ask_leases_response::Result as Wire;
    use wire::lease_said::Said;
    let encode = |status: LeaseStatus| wire::LeaseSaid {
        said: Some(match status {
            LeaseStatus::Absent => Said::Absent(wire::Blank {}),
            LeaseStatus::Replaced => Said::Replaced(wire::Blank {}),
            LeaseStatus::Expiring => Said::Expiring(wire::Blank {}),
            LeaseStatus::Alive(time) | LeaseStatus::Awaited(time) => Said::Lives(wire::LeaseLives {
                ttl_s: time.ttl_s,
                left_ms: u64::try_from(time.left.as_millis()).unwrap_or(u64::MAX),
                has_standby: matches!(status, LeaseStatus::Awaited(_)),
            }),
        }),
    };
    let required_vote = encode_required_vote(&response);
    let result = match response {
        Ok(VoteDependent { value, .. }) => Wire::Said(wire::LeasesSaid {
            said: value.into_iter().map(encode).collect(),
        }),
        Err(unavailable) => Wire::Unavailable(encode_unavailable(&unavailable)),
    };
    wire::AskLeasesResponse {
        result: Some(result),
        if_follows: required_vote,
    }
}

pub(crate) fn decode_statuses(
    response: wire::AskLeasesResponse,
) -> Result<Result<VoteDependent<Vec<LeaseStatus>>, Unavailable>, Status> {
    use wire::ask_leases_response::Result as Wire;
    use wire::lease_said::Said;
    let decode = |status: wire::LeaseSaid| {
        Ok(match required(status.said, "said")? {
            Said::Absent(_) => LeaseStatus::Absent,
            Said::Replaced(_) => LeaseStatus::Replaced,
            Said::Expiring(_) => LeaseStatus::Expiring,
            Said::Lives(lives) => {
                let time = KvLeaseTime {
                    ttl_s: lives.ttl_s,
                    left: Duration::from_millis(lives.left_ms),
                };
                match lives.has_standby {
                    true => LeaseStatus::Awaited(time),
                    false => LeaseStatus::Alive(time),
                }
            }
        })
    };
    Ok(match required(response.result, "result")? {
        Wire::Said(statuses) => Ok(VoteDependent {
            value: statuses
                .said
                .into_iter()
                .map(decode)
                .collect::<Result<_, Status>>()?,
            required_vote: response.if_follows.map(from_wire_vote),
        }),
        Wire::Unavailable(unavailable) => Err(decode_unavailable(unavailable)?),
    })
}

/// Encodes how long each lease has gone without renewal, which an old leader reports to its successor.
pub(crate) fn encode_idle_leases(idle: &[IdleLease]) -> wire::IdleLeasesResponse {
    use wire::idle_lease::Id;
    let to_wire = |(lease, idle): &IdleLease| {
        let (id, granted) = match *lease {
            LeaseKey::Session(session) => (Id::Session(session.0), 0),
            LeaseKey::Kv(grant) => (Id::Lease(grant.lease), grant.granted.0),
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

/// Skips kinds of leases that only a newer version knows.
pub(crate) fn decode_idle_leases(response: wire::IdleLeasesResponse) -> Vec<IdleLease> {
    use wire::idle_lease::Id;
    let from_wire = |idle: wire::IdleLease| {
        let lease = match idle.id? {
            Id::Session(session) => LeaseKey::Session(LeaseId(session)),
            Id::Lease(lease) => LeaseKey::Kv(KvGrant {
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
    fn statuses_round_trip() {
        let alive = |left_ms| {
            LeaseStatus::Alive(KvLeaseTime {
                ttl_s: 60,
                left: Duration::from_millis(left_ms),
            })
        };
        let cases = [
            ("no statuses", Ok(vec![])),
            (
                "each kind",
                Ok(vec![
                    LeaseStatus::Absent,
                    alive(59_999),
                    LeaseStatus::Expiring,
                    alive(0),
                    LeaseStatus::Awaited(KvLeaseTime {
                        ttl_s: 1,
                        left: Duration::ZERO,
                    }),
                ]),
            ),
            ("an error", Err(Unavailable::TimedOut)),
        ];
        for (name, response) in cases {
            let leader_term = LeaderTerm {
                term: Term(4),
                leader: NodeId(3),
            };
            for required_vote in [None, Some(leader_term)] {
                let response = response
                    .clone()
                    .map(|value| VoteDependent { value, required_vote });
                let read = decode_statuses(encode_statuses(response.clone())).expect(name);
                assert_eq!(read, response, "{name}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_round_trip_and_are_bounded() {
        let at = Instant::now() - Duration::from_millis(1_500);
        let (connection, host) = (u64::MAX, 1 << 40);
        let actions = [
            (7, 0, LeaseAction::Renew),
            (-7, 0, LeaseAction::TimeToLive),
            (8, connection, LeaseAction::Renew),
            (9, connection, LeaseAction::HolderRenewed { at }),
            (i64::MIN, connection, LeaseAction::HolderDisconnected { at, host }),
            (0, connection, LeaseAction::HolderReconnected { at, host }),
        ];
        let requests = actions.map(|(lease, connection, action)| LeaseRequest {
            lease,
            connection,
            action,
        });
        let call = encode_requests(&requests, Duration::from_secs(1));
        assert_eq!(call.patience_ms, 1_000);
        assert_eq!(decode_requests(call).expect("decodes"), requests);
        let call = |count| wire::AskLeasesRequest {
            questions: vec![wire::LeaseQuestion::default(); count],
            ..wire::AskLeasesRequest::default()
        };
        assert!(decode_requests(call(REQUESTS_PER_CALL_MAX)).is_ok());
        assert!(decode_requests(call(REQUESTS_PER_CALL_MAX + 1)).is_err());
    }

    #[test]
    fn idle_leases_round_trip_and_fit_in_a_message() {
        let longest = Duration::from_millis(u64::MAX);
        let widest = LeaseKey::Kv(KvGrant {
            lease: i64::MIN,
            granted: Revision(u64::MAX),
        });
        let idle = [(LeaseKey::Session(LeaseId(0)), Duration::ZERO), (widest, longest)];
        assert_eq!(decode_idle_leases(encode_idle_leases(&idle)), idle);
        let too_many = encode_idle_leases(&vec![(widest, longest); IDLE_LEASES_MAX * 2]);
        assert!(prost::Message::encoded_len(&too_many) <= quorate_types::limits::PEER_MESSAGE_BYTES_MAX);
    }

    #[test]
    fn an_unknown_report_is_a_ttl_query() {
        let lease_request = wire::LeaseQuestion {
            lease: 7,
            news: Some(wire::KeeperNews::default()),
            ..wire::LeaseQuestion::default()
        };
        let call = wire::AskLeasesRequest {
            questions: vec![lease_request],
            ..wire::AskLeasesRequest::default()
        };
        let read = decode_requests(call).expect("decodes");
        assert_eq!(read[0].action, LeaseAction::TimeToLive);
    }

    #[test]
    fn incomplete_responses_are_rejected() {
        use wire::ask_leases_response::Result as Wire;
        assert!(decode_statuses(wire::AskLeasesResponse::default()).is_err());
        let said = vec![wire::LeaseSaid::default()];
        let response = wire::AskLeasesResponse {
            result: Some(Wire::Said(wire::LeasesSaid { said })),
            if_follows: None,
        };
        assert!(decode_statuses(response).is_err());
    }
}
