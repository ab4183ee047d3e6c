//! Helpers for every request that is forwarded to the leader.

use std::sync::Arc;

use quorate_types::{Member, NodeId};
use tokio::sync::watch;
use tonic::{Code, Status};

use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::consensus::transport::peers::{Peer, Peers};

pub(crate) fn connection_to(node: NodeId, members: &[Member], peers: &Peers) -> Option<(NodeId, Arc<Peer>)> {
    let member = members.iter().find(|member| member.node == node)?;
    Some((node, peers.get(member).ok()?))
}

/// Also returns when no leader is known.
pub(crate) async fn wait_until_deposed(leadership: &mut watch::Receiver<Leadership>, leader: NodeId) {
    let leads = |leadership: &Leadership| leadership.leader.as_ref().map(|leader| leader.node);
    // A replica that has stopped knows of no leader.
    let _ = leadership.wait_for(|now| leads(now) != Some(leader)).await;
}

/// Whether the peer rejected the call before executing it. A broken connection has other status codes.
pub(crate) fn is_rejection(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::FailedPrecondition | Code::PermissionDenied | Code::InvalidArgument | Code::Unimplemented
    )
}

pub(crate) fn deadline_error(maybe_executed: bool, leadership: &Leadership) -> Unavailable {
    match &leadership.leader {
        _ if maybe_executed => Unavailable::OutcomeUnknown,
        Some(_) => Unavailable::TimedOut,
        None => Unavailable::not_leader(leadership),
    }
}

#[cfg(test)]
mod tests {
    use quorate_types::Term;

    use super::*;
    use crate::base::leadership::Leader;

    #[test]
    fn only_validation_status_codes_count_as_rejections() {
        for code in (0..17).map(Code::from_i32) {
            let want = matches!(
                code,
                Code::InvalidArgument
                    | Code::FailedPrecondition
                    | Code::PermissionDenied
                    | Code::Unimplemented
            );
            assert_eq!(is_rejection(&Status::new(code, "")), want, "{code:?}");
        }
    }

    #[test]
    fn the_deadline_error_depends_on_the_leader_and_on_earlier_attempts() {
        let without_leader = Leadership {
            term: Term(4),
            ..Leadership::default()
        };
        let with_leader = Leadership {
            leader: Some(Leader {
                node: NodeId(2),
                client_address: "b:1".to_owned(),
            }),
            ..without_leader.clone()
        };
        let no_leader = Unavailable::NotLeader {
            term: Term(4),
            leader: None,
        };
        let cases = [
            ("no leader", false, &without_leader, no_leader),
            ("a known leader", false, &with_leader, Unavailable::TimedOut),
            (
                "an attempt was lost, and there is no leader",
                true,
                &without_leader,
                Unavailable::OutcomeUnknown,
            ),
            (
                "an attempt was lost, and the leader is known",
                true,
                &with_leader,
                Unavailable::OutcomeUnknown,
            ),
        ];
        for (name, maybe_executed, leadership, want) in cases {
            assert_eq!(deadline_error(maybe_executed, leadership), want, "{name}");
        }
    }
}
