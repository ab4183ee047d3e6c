//! Helpers for every request that is forwarded to the leader.

use std::sync::Arc;

use quorate_types::{Member, NodeId};
use tokio::sync::watch;
use tonic::{Code, Status};

use crate::base::leadership::Leadership;
use crate::base::unavailable::Unavailable;
use crate::consensus::transport::client::{Peer, Peers};

/// The connections to another member.
pub(crate) fn connection_to(node: NodeId, members: &[Member], peers: &Peers) -> Option<(NodeId, Arc<Peer>)> {
    let member = members.iter().find(|member| member.node == node)?;
    Some((node, peers.get(member).ok()?))
}

/// Resolves when `leader` is no longer known to lead.
pub(crate) async fn deposed(leadership: &mut watch::Receiver<Leadership>, leader: NodeId) {
    let leads = |leadership: &Leadership| leadership.leader.as_ref().map(|leader| leader.node);
    // A replica that has stopped knows of no leader.
    let _ = leadership.wait_for(|now| leads(now) != Some(leader)).await;
}

/// Whether the peer's own checks rejected the call, so that nothing was executed. A broken connection has other codes.
pub(crate) fn is_rejection(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::FailedPrecondition | Code::PermissionDenied | Code::InvalidArgument | Code::Unimplemented
    )
}

/// The error for a request whose deadline has passed. `open` is true if an attempt may have been executed.
pub(crate) fn deadline_error(open: bool, leadership: &Leadership) -> Unavailable {
    match &leadership.leader {
        _ if open => Unavailable::OutcomeUnknown,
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
    fn only_the_peers_own_checks_prove_that_nothing_was_executed() {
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
    fn a_deadline_says_what_it_was_waiting_for() {
        let nobody = Leadership {
            term: Term(4),
            ..Leadership::default()
        };
        let somebody = Leadership {
            leader: Some(Leader {
                node: NodeId(2),
                client_address: "b:1".to_owned(),
            }),
            ..nobody.clone()
        };
        let no_leader = Unavailable::NotLeader {
            term: Term(4),
            leader: None,
        };
        let cases = [
            ("nobody leads", false, &nobody, no_leader),
            ("somebody leads", false, &somebody, Unavailable::TimedOut),
            ("lost, nobody leads", true, &nobody, Unavailable::OutcomeUnknown),
            (
                "lost, somebody leads",
                true,
                &somebody,
                Unavailable::OutcomeUnknown,
            ),
        ];
        for (name, open, leadership, want) in cases {
            assert_eq!(deadline_error(open, leadership), want, "{name}");
        }
    }
}
