//! Derives [`Leadership`] and the member list from Raft's state, and records each leader change.
//!
//! It never names a leader that is known to have crashed, nor one that has not been heard since this replica
//! started: the vote on disk may be for a leader that died long ago. `serving` becomes true once this replica
//! leads and has applied the first entry of its term, so that its state includes every write that earlier
//! leaders acknowledged, and once the cluster has reached the lowest feature level that is served.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use quorate_host::Clock;
use quorate_types::{Member, NodeId, Term};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::failover::observations::LeaderObservations;
use super::failover::timeline::FailoverTimeline;
use super::raft::instance::{Raft, member_name};
use super::raft::types::{Membership, Vote, leader_term_of};
use super::term::LeaderTerm;
use crate::base::leadership::{ChangeReason, FailoverStep, Leader, LeaderChange, Leadership};
use crate::base::metrics::Metrics;
use crate::state::applied::AppliedState;

pub(crate) struct LeadershipTask {
    pub(crate) me: NodeId,
    pub(crate) raft: Raft,
    pub(crate) observations: Arc<LeaderObservations>,
    /// True while this replica leads but cannot reach a majority.
    pub(crate) isolated: watch::Receiver<bool>,
    pub(crate) timeline: Arc<FailoverTimeline>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Arc<Metrics>,
    /// The newest leader term whose first entry this replica has applied.
    pub(crate) applied_term: watch::Receiver<Option<LeaderTerm>>,
    pub(crate) applied_state: AppliedState,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) members: watch::Sender<Vec<Member>>,
    pub(crate) last_change: watch::Sender<Option<LeaderChange>>,
    /// This replica is forming the cluster, so the first leader that it sees is the cluster's first.
    pub(crate) forming: bool,
}

impl LeadershipTask {
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut raft = self.raft.server_metrics();
        let mut observations = self.observations.subscribe();
        let mut feature_level = self.applied_state.subscribe_feature_level();
        let mut leaderless_since = Some(Instant::now());
        let mut known: Option<LeaderTerm> = None;
        let mut voters = Vec::new();
        let mut has_joined = false;
        loop {
            let (now, members, new_voters) = {
                let server = raft.borrow_and_update();
                let alive = leader_term_of(&server.vote).filter(|leader_term| {
                    let has_appended = leader_term.leader == self.me
                        || self.observations.leader_boot_id(*leader_term).is_some();
                    server.current_leader == Some(leader_term.leader)
                        && has_appended
                        && !self.observations.leader_is_dead(*leader_term)
                });
                let membership = server.membership_config.membership();
                // A new member replays memberships from before it joined. It must not dial their addresses,
                // which belong to another cluster after a recovery or a fork.
                has_joined |= membership.get_node(&self.me).is_some();
                let nodes = membership.nodes().filter(|_| has_joined);
                let members: Vec<Member> = nodes.map(|(_, member)| member.clone()).collect();
                let leads = server.state == ServerState::Leader && !*self.isolated.borrow_and_update();
                let is_me = leads && alive.is_some_and(|leader_term| leader_term.leader == self.me);
                let presumed = || {
                    let transferred = self.observations.last_transfer_by(self.me);
                    let died = self.observations.last_failed_leader();
                    // The candidate must be connected, because the vote remains even if it has crashed.
                    presumed_leader(self.me, &server.vote, membership, transferred, died)
                        .filter(|candidate| self.observations.is_connected(candidate.leader))
                };
                (
                    self.describe(
                        Term(server.vote.leader_id.term),
                        alive.or_else(presumed),
                        is_me,
                        &members,
                    ),
                    members,
                    membership.voter_ids().collect::<Vec<_>>(),
                )
            };
            if now.is_me {
                self.timeline.mark(FailoverStep::Elected);
            }
            if now.serving {
                self.timeline.mark(FailoverStep::FirstCommit);
            }
            // Also notify subscribers when only the voters change, because they may display the voters.
            let voters_changed = std::mem::replace(&mut voters, new_voters.clone()) != new_voters;
            self.members
                .send_if_modified(|old| std::mem::replace(old, members.clone()) != members || voters_changed);
            // This replica counts as the leader once it serves, and another as soon as it is known to lead.
            let established = now.leader.as_ref().filter(|_| !now.is_me || now.serving);
            let established = established.map(|leader| LeaderTerm {
                term: now.term,
                leader: leader.node,
            });
            // Record the change before publishing the leader, because a waiter may read it at once.
            let change = if established > known {
                let took = leaderless_since.map(|since| since.elapsed()).unwrap_or_default();
                self.record_change(std::mem::replace(&mut known, established), established, took)
            } else {
                None
            };
            self.leadership
                .send_if_modified(|old| std::mem::replace(old, now.clone()) != now);
            if let Some(change) = change {
                self.log_change(&change);
            }
            if established.is_some() {
                leaderless_since = None;
            } else if now.leader.is_none() {
                leaderless_since.get_or_insert_with(Instant::now);
            }
            let should_stop = tokio::select! {
                changed = raft.changed() => changed.is_err(),
                changed = self.applied_term.changed() => changed.is_err(),
                changed = feature_level.changed() => changed.is_err(),
                changed = self.isolated.changed() => changed.is_err(),
                () = observations.changed() => false,
                () = stop.cancelled() => true,
            };
            if should_stop {
                return;
            }
        }
    }

    fn describe(&self, term: Term, alive: Option<LeaderTerm>, is_me: bool, members: &[Member]) -> Leadership {
        let leader = alive
            .filter(|leader_term| leader_term.leader != self.me || is_me)
            .and_then(|leader_term| {
                let member = members.iter().find(|member| member.node == leader_term.leader)?;
                Some(Leader {
                    node: leader_term.leader,
                    client_address: member.client_address.clone(),
                })
            });
        let serving = is_me && *self.applied_term.borrow() == alive && self.applied_state.can_serve();
        Leadership {
            term,
            is_me: is_me && leader.is_some(),
            serving: serving && leader.is_some(),
            leader,
        }
    }

    fn record_change(
        &self,
        old: Option<LeaderTerm>,
        new: Option<LeaderTerm>,
        took: Duration,
    ) -> Option<LeaderChange> {
        let steps = self.timeline.steps();
        self.timeline.clear();
        let new = new?;
        let change = LeaderChange {
            term: new.term,
            node: new.leader,
            reason: self.reason(old, new)?,
            at_unix_ms: self.clock.unix_ms(),
            took,
            steps,
        };
        self.last_change.send_replace(Some(change.clone()));
        Some(change)
    }

    fn log_change(&self, change: &LeaderChange) {
        self.metrics.record_leader_change(change.reason);
        tracing::info!(
            term = change.term.0,
            leader = %member_name(&self.raft, change.node),
            leader_node = change.node.0,
            reason = change.reason.name(),
            took_ms = change.took.as_secs_f64() * 1e3,
            "leader changed"
        );
    }

    /// `None` if this replica has just started and found an existing leader, which is not a change.
    fn reason(&self, old: Option<LeaderTerm>, new: LeaderTerm) -> Option<ChangeReason> {
        let Some(old) = old else {
            return self.forming.then_some(ChangeReason::Formation);
        };
        Some(reason(
            old,
            new,
            self.observations.transfer_target(old),
            self.observations.last_crashed(),
        ))
    }
}

/// The candidate that this replica's `vote` has made the leader, if any.
///
/// With up to three voters, a candidate and one other voter are a majority. Clients can then be redirected a
/// round trip before the new leader is heard, and that leader holds their requests until it serves. This
/// applies only after this replica's own transfer to the candidate (`transferred`), or after a leader has
/// failed (`died`). Otherwise there may be several candidates.
fn presumed_leader(
    me: NodeId,
    vote: &Vote,
    membership: &Membership,
    transferred: Option<(LeaderTerm, NodeId)>,
    died: Option<LeaderTerm>,
) -> Option<LeaderTerm> {
    let candidate = LeaderTerm::from_id(&vote.leader_id);
    let is_transfer_target =
        transferred.is_some_and(|(from, to)| candidate.leader == to && candidate.term > from.term);
    let follows_a_crash =
        died.is_some_and(|dead| candidate.leader != dead.leader && candidate.term > dead.term);
    let [voters] = &membership.get_joint_config()[..] else {
        return None;
    };
    let is_majority = voters.len() <= 3 && voters.contains(&me) && voters.contains(&candidate.leader);
    let is_presumed = !vote.committed && candidate.leader != me && (is_transfer_target || follows_a_crash);
    (is_presumed && is_majority).then_some(candidate)
}

/// Why `new` replaced `old`, given the target of `old`'s transfer, if any, and the last leader that crashed.
fn reason(
    old: LeaderTerm,
    new: LeaderTerm,
    transfer_target: Option<NodeId>,
    died: Option<LeaderTerm>,
) -> ChangeReason {
    match transfer_target {
        Some(to) if to == new.leader => ChangeReason::Transfer,
        _ if died == Some(old) => ChangeReason::Crash,
        // The old leader gave up on a slow transfer target and chose another, but the first one won.
        Some(_) => ChangeReason::Transfer,
        None => ChangeReason::Timeout,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use quorate_types::{Incarnation, MemberName};

    use super::{ChangeReason, LeaderTerm, Member, Membership, NodeId, Term, presumed_leader, reason};
    use crate::consensus::raft::types::vote;

    fn leader_term(term: u64, leader: u64) -> LeaderTerm {
        LeaderTerm {
            term: Term(term),
            leader: NodeId(leader),
        }
    }

    fn voters(sets: &[&[u64]]) -> Membership {
        let sets: Vec<BTreeSet<NodeId>> = sets
            .iter()
            .map(|set| set.iter().copied().map(NodeId).collect())
            .collect();
        let member = |node: NodeId| Member {
            node,
            incarnation: Incarnation(1),
            name: MemberName::new("a").unwrap(),
            client_address: String::new(),
            peer_address: String::new(),
            liveness_address: String::new(),
        };
        let nodes: BTreeMap<NodeId, Member> =
            sets.iter().flatten().map(|node| (*node, member(*node))).collect();
        Membership::new(sets, nodes).unwrap()
    }

    #[test]
    fn a_transfer_target_leads_once_it_has_the_old_leaders_vote() {
        let (three, five): (&[&[u64]], &[&[u64]]) = (&[&[1, 2, 3]], &[&[1, 2, 3, 4, 5]]);
        let to_node_2 = Some((leader_term(6, 1), NodeId(2)));
        type Case<'a> = (
            &'a str,
            &'a [&'a [u64]],
            (u64, u64, bool),
            Option<(LeaderTerm, NodeId)>,
            bool,
        );
        let cases: &[Case<'_>] = &[
            ("2 of 3 is a majority", three, (7, 2, false), to_node_2, true),
            ("two voters", &[&[1, 2]], (7, 2, false), to_node_2, true),
            (
                "the vote is already committed",
                three,
                (7, 2, true),
                to_node_2,
                false,
            ),
            ("we still lead", three, (6, 1, true), to_node_2, false),
            ("another candidate", three, (7, 3, false), to_node_2, false),
            ("2 of 5 is no majority", five, (7, 2, false), to_node_2, false),
            (
                "a joint configuration may need a third vote",
                &[&[1, 2, 3], &[2, 3, 4]],
                (7, 2, false),
                to_node_2,
                false,
            ),
            (
                "a non-voter cannot win",
                &[&[1, 3]],
                (7, 2, false),
                to_node_2,
                false,
            ),
            ("no transfer", three, (7, 2, false), None, false),
            (
                "the transfer is from a later term",
                three,
                (7, 2, false),
                Some((leader_term(8, 1), NodeId(2))),
                false,
            ),
        ];
        for (name, sets, (term, node, is_committed), transfer, want) in cases {
            let vote = vote(Term(*term), NodeId(*node), *is_committed);
            let got = presumed_leader(NodeId(1), &vote, &voters(sets), *transfer, None);
            assert_eq!(got, want.then_some(leader_term(*term, *node)), "{name}");
        }
    }

    #[test]
    fn after_a_crash_the_candidate_with_our_vote_leads() {
        let (three, five): (&[&[u64]], &[&[u64]]) = (&[&[1, 2, 3]], &[&[1, 2, 3, 4, 5]]);
        let dead = Some(leader_term(6, 3));
        type Case<'a> = (
            &'a str,
            &'a [&'a [u64]],
            (u64, u64, bool),
            Option<LeaderTerm>,
            bool,
        );
        let cases: &[Case<'_>] = &[
            ("2 of 3 is a majority", three, (7, 2, false), dead, true),
            ("after a failed election", three, (9, 2, false), dead, true),
            ("2 of 5 is no majority", five, (7, 2, false), dead, false),
            (
                "our own candidacy needs a second vote",
                three,
                (7, 1, false),
                dead,
                false,
            ),
            (
                "the crashed leader is back and campaigns",
                three,
                (7, 3, false),
                dead,
                false,
            ),
            ("a vote before the crash", three, (5, 2, false), dead, false),
            ("no crash", three, (7, 2, false), None, false),
        ];
        for (name, sets, (term, node, is_committed), died, want) in cases {
            let vote = vote(Term(*term), NodeId(*node), *is_committed);
            let got = presumed_leader(NodeId(1), &vote, &voters(sets), None, *died);
            assert_eq!(got, want.then_some(leader_term(*term, *node)), "{name}");
        }
    }

    #[test]
    fn the_reason_depends_on_how_the_old_leader_ended() {
        let (older, old, new) = (leader_term(1, 3), leader_term(2, 1), leader_term(3, 2));
        let cases = [
            ("nothing was seen", None, None, ChangeReason::Timeout),
            ("the leader crashed", None, Some(old), ChangeReason::Crash),
            (
                "an older leader crashed",
                None,
                Some(older),
                ChangeReason::Timeout,
            ),
            ("transfer to the winner", Some(2), None, ChangeReason::Transfer),
            ("transfer, then exit", Some(2), Some(old), ChangeReason::Transfer),
            (
                "the first target won after a second was chosen",
                Some(3),
                None,
                ChangeReason::Transfer,
            ),
            (
                "the leader crashed before its target took over",
                Some(3),
                Some(old),
                ChangeReason::Crash,
            ),
        ];
        for (name, transfer, died, want) in cases {
            assert_eq!(reason(old, new, transfer.map(NodeId), died), want, "{name}");
        }
    }
}
