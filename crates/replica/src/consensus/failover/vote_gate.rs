//! Decides when a voter may ignore the leader's lease, and when it grants no vote at all. No I/O.
//!
//! openraft lets a vote request bypass the voter's lease with a flag in the request. A voter must not trust
//! that flag by itself. It honours the flag only if:
//!
//! - it has its own evidence that its leader has failed,
//! - it has received that leader's transfer to this candidate, or
//! - it is that leader and started the transfer.
//!
//! For one lease period after a restart, it grants no vote unless one of these holds. openraft renews the
//! lease at startup only for a committed vote, and a crash can lose that flag, whose sync is not awaited.

use std::time::Duration;

use quorate_types::NodeId;

use crate::consensus::term::LeaderTerm;

/// What a voter knows when a vote request arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct VoterState {
    /// The leader term that this voter's vote is for, when it is a committed one.
    pub(crate) followed_leader: Option<LeaderTerm>,
    /// This voter has seen that leader crash, or has reported it as silent.
    pub(crate) leader_has_failed: bool,
    /// The target of that leader's transfer, if this voter received or started one.
    pub(crate) transfer_target: Option<NodeId>,
    /// The rest of the period after a restart in which no vote is granted, or zero.
    pub(crate) no_votes_for: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VoteDecision {
    /// Hand the request to Raft, which ignores the leader's lease if `bypass_lease` is set.
    Pass {
        bypass_lease: bool,
    },
    Reject,
}

/// Decides how to treat a request from `candidate`. `asks_bypass` is the flag in the request.
pub(crate) fn decide(voter: &VoterState, candidate: NodeId, asks_bypass: bool) -> VoteDecision {
    // A deliberate bug that tests can switch on, to prove that they detect it.
    quorate_types::planted_bug!(LeaseBypassTrusted => {
        let bypass_lease = asks_bypass;
        return VoteDecision::Pass { bypass_lease };
    });
    let may_bypass = may_bypass_lease(voter, candidate);
    if voter.no_votes_for > Duration::ZERO && !may_bypass {
        return VoteDecision::Reject;
    }
    VoteDecision::Pass {
        bypass_lease: asks_bypass && may_bypass,
    }
}

/// Whether this voter has its own reason to ignore the lease for `candidate`.
pub(crate) fn may_bypass_lease(voter: &VoterState, candidate: NodeId) -> bool {
    voter.followed_leader.is_some() && (voter.leader_has_failed || voter.transfer_target == Some(candidate))
}

#[cfg(test)]
mod tests {
    use quorate_types::Term;

    use super::*;

    const CANDIDATE: NodeId = NodeId(2);
    const LEADER_TERM: LeaderTerm = LeaderTerm {
        term: Term(4),
        leader: NodeId(1),
    };

    quorate_types::if_bugs_are_planted! {
        #[test]
        fn trusting_the_candidate_would_be_noticed() {
            use quorate_types::sabotage::{Bug, with_bug};
            let test = || with_bug(Bug::LeaseBypassTrusted, bypass_needs_own_evidence);
            let result = std::panic::catch_unwind(test);
            assert!(result.is_err());
        }
    }

    #[test]
    fn bypass_needs_own_evidence() {
        let follower = VoterState {
            followed_leader: Some(LEADER_TERM),
            leader_has_failed: false,
            transfer_target: None,
            no_votes_for: Duration::ZERO,
        };
        let rebooted = VoterState {
            no_votes_for: Duration::from_millis(1),
            ..follower
        };
        let dead = |base: VoterState| VoterState {
            leader_has_failed: true,
            ..base
        };
        let transfer = |base: VoterState, to| VoterState {
            transfer_target: Some(NodeId(to)),
            ..base
        };
        let pass = |bypass_lease| VoteDecision::Pass { bypass_lease };
        let cases: &[(&str, VoterState, bool, VoteDecision)] = &[
            ("an ordinary request", follower, false, pass(false)),
            ("bypass without evidence", follower, true, pass(false)),
            ("the leader failed", dead(follower), true, pass(true)),
            (
                "the leader failed, but no bypass is requested",
                dead(follower),
                false,
                pass(false),
            ),
            (
                "transfer to the candidate",
                transfer(follower, 2),
                true,
                pass(true),
            ),
            (
                "transfer to another node",
                transfer(follower, 3),
                true,
                pass(false),
            ),
            (
                "we follow no leader",
                VoterState {
                    followed_leader: None,
                    ..follower
                },
                true,
                pass(false),
            ),
            ("just restarted", rebooted, false, VoteDecision::Reject),
            ("restart, no evidence", rebooted, true, VoteDecision::Reject),
            ("restart, leader failed", dead(rebooted), true, pass(true)),
            ("restart, transfer", transfer(rebooted, 2), true, pass(true)),
            (
                "restart, transfer to another node",
                transfer(rebooted, 3),
                true,
                VoteDecision::Reject,
            ),
        ];
        for (name, voter, asks, want) in cases {
            assert_eq!(decide(voter, CANDIDATE, *asks), *want, "{name}");
        }
    }
}
