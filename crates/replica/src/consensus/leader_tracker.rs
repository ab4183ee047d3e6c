//! Derives [`Leadership`] and the member list from Raft's state, and records each leader change.
//!
//! It never names a leader that is known to have crashed, nor one that has not been heard since this replica started:
//! the vote on disk may be for a leader that died long ago. `serving` becomes true once this replica leads and has applied
//! the first entry of its term, so that its state includes all that earlier leaders acknowledged.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use quorate_host::Clock;
use quorate_types::{Member, NodeId, Term};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::failover::observations::Observations;
use super::failover::timeline::Timeline;
use super::raft::membership::name_of;
use super::raft::types::{Membership, Raft, Vote, leader_term_of};
use super::term::LeaderTerm;
use crate::base::leadership::{ChangeReason, Leader, LeaderChange, Leadership, Step};
use crate::base::metrics::Metrics;

/// Publishes the leadership, the members and each leader change.
pub(crate) struct LeadershipTask {
    pub(crate) me: NodeId,
    pub(crate) raft: Raft,
    pub(crate) observed: Arc<Observations>,
    /// True while this replica leads and no majority answers it.
    pub(crate) isolated: watch::Receiver<bool>,
    pub(crate) timeline: Arc<Timeline>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Arc<Metrics>,
    /// The newest leader term whose first entry this replica has applied.
    pub(crate) applied_term: watch::Receiver<Option<LeaderTerm>>,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) members: watch::Sender<Vec<Member>>,
    pub(crate) last_change: watch::Sender<Option<LeaderChange>>,
    /// This replica takes part in the forming of the group: the first leader that it sees is the group's first.
    pub(crate) forming: bool,
}

impl LeadershipTask {
    /// Publishes every change until `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut raft = self.raft.server_metrics();
        let mut observed = self.observed.subscribe();
        let mut leaderless_since = Some(Instant::now());
        let mut known: Option<LeaderTerm> = None;
        let mut voters = Vec::new();
        loop {
            let (now, members, votes) = {
                let server = raft.borrow_and_update();
                let alive = leader_term_of(&server.vote).filter(|leader_term| {
                    let is_met =
                        leader_term.leader == self.me || self.observed.run_of(*leader_term).is_some();
                    server.current_leader == Some(leader_term.leader)
                        && is_met
                        && !self.observed.leader_is_dead(*leader_term)
                });
                let membership = server.membership_config.membership();
                let members: Vec<Member> = membership.nodes().map(|(_, member)| member.clone()).collect();
                let leads = server.state == ServerState::Leader && !*self.isolated.borrow_and_update();
                let is_me = leads && alive.is_some_and(|leader_term| leader_term.leader == self.me);
                let chosen = || {
                    let (handed_over, died) = (self.observed.transfer_by(self.me), self.observed.failed());
                    chosen(self.me, &server.vote, membership, handed_over, died)
                };
                (
                    self.view(
                        Term(server.vote.leader_id.term),
                        alive.or_else(chosen),
                        is_me,
                        &members,
                    ),
                    members,
                    membership.voter_ids().collect::<Vec<_>>(),
                )
            };
            if now.is_me {
                self.timeline.mark(Step::Elected);
            }
            if now.serving {
                self.timeline.mark(Step::FirstCommit);
            }
            // Who begins to vote, or ceases to, changes the members as well: whoever shows them has to look again.
            let revoted = std::mem::replace(&mut voters, votes.clone()) != votes;
            self.members
                .send_if_modified(|old| std::mem::replace(old, members.clone()) != members || revoted);
            // A leader counts once it is settled: our own leadership when we serve, another's as soon as we know.
            let settled = now.leader.as_ref().filter(|_| !now.is_me || now.serving);
            let settled = settled.map(|leader| LeaderTerm {
                term: now.term,
                leader: leader.node,
            });
            // Before it is published: whoever has waited for a leader may ask at once how it came to be one.
            let change = match settled > known {
                true => {
                    let took = leaderless_since.map(|since| since.elapsed()).unwrap_or_default();
                    self.note(std::mem::replace(&mut known, settled), settled, took)
                }
                false => None,
            };
            self.leadership
                .send_if_modified(|old| std::mem::replace(old, now.clone()) != now);
            if let Some(change) = change {
                self.tell(&change);
            }
            if settled.is_some() {
                leaderless_since = None;
            } else if now.leader.is_none() {
                leaderless_since.get_or_insert_with(Instant::now);
            }
            let gone = tokio::select! {
                changed = raft.changed() => changed.is_err(),
                changed = self.applied_term.changed() => changed.is_err(),
                changed = self.isolated.changed() => changed.is_err(),
                () = observed.changed() => false,
                () = stop.cancelled() => true,
            };
            if gone {
                return;
            }
        }
    }

    fn view(&self, term: Term, alive: Option<LeaderTerm>, is_me: bool, members: &[Member]) -> Leadership {
        let leader = alive
            .filter(|leader_term| leader_term.leader != self.me || is_me)
            .and_then(|leader_term| {
                let member = members.iter().find(|member| member.node == leader_term.leader)?;
                Some(Leader {
                    node: leader_term.leader,
                    client_address: member.client_address.clone(),
                })
            });
        let serving = is_me && *self.applied_term.borrow() == alive;
        Leadership {
            term,
            is_me: is_me && leader.is_some(),
            serving: serving && leader.is_some(),
            leader,
        }
    }

    /// Notes how a new leader came to be one, and gives it; `None` when nothing has changed.
    fn note(&self, old: Option<LeaderTerm>, new: Option<LeaderTerm>, took: Duration) -> Option<LeaderChange> {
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

    /// Counts and logs it.
    fn tell(&self, change: &LeaderChange) {
        self.metrics.leader_changed(change.reason);
        tracing::info!(
            term = change.term.0,
            leader = %name_of(&self.raft, change.node),
            leader_node = change.node.0,
            reason = change.reason.name(),
            took_ms = change.took.as_secs_f64() * 1e3,
            "leader changed"
        );
    }

    /// `None` when this replica has just started and finds a leader in place: nothing has changed then.
    fn reason(&self, old: Option<LeaderTerm>, new: LeaderTerm) -> Option<ChangeReason> {
        let Some(old) = old else {
            return self.forming.then_some(ChangeReason::Formation);
        };
        Some(reason(
            old,
            new,
            self.observed.transfer_of(old),
            self.observed.died(),
        ))
    }
}

/// Whom this replica, `me`, has made the leader by voting for it, from its `vote`, its own last transfer and the last leader that `died`. In a group of up
/// to three a candidate and one other voter are a majority, so clients can be sent there a round trip before the new leader is heard, which holds
/// their calls until it serves. Only after a transfer to it, and a death: otherwise candidates may still be many.
fn chosen(
    me: NodeId,
    vote: &Vote,
    membership: &Membership,
    handed_over: Option<(LeaderTerm, NodeId)>,
    died: Option<LeaderTerm>,
) -> Option<LeaderTerm> {
    let candidate = LeaderTerm::of(&vote.leader_id);
    let is_heir = handed_over.is_some_and(|(from, to)| candidate.leader == to && candidate.term > from.term);
    let follows_a_death =
        died.is_some_and(|dead| candidate.leader != dead.leader && candidate.term > dead.term);
    let [voters] = &membership.get_joint_config()[..] else {
        return None;
    };
    let is_enough = voters.len() <= 3 && voters.contains(&me) && voters.contains(&candidate.leader);
    let is_chosen = !vote.committed && candidate.leader != me && (is_heir || follows_a_death);
    (is_chosen && is_enough).then_some(candidate)
}

/// Why `new` leads after `old`, from whom `old` handed over to, if it did, and the last death.
fn reason(
    old: LeaderTerm,
    new: LeaderTerm,
    handed_to: Option<NodeId>,
    died: Option<LeaderTerm>,
) -> ChangeReason {
    match handed_to {
        Some(to) if to == new.leader => ChangeReason::Transfer,
        _ if died == Some(old) => ChangeReason::Crash,
        // A slow follower was asked first and wins while the leader already asks the next one.
        Some(_) => ChangeReason::Transfer,
        None => ChangeReason::Timeout,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use quorate_types::{Incarnation, MemberName};

    use super::{ChangeReason, LeaderTerm, Member, Membership, NodeId, Term, chosen, reason};
    use crate::consensus::raft::types::vote;

    fn leader_term(term: u64, leader: u64) -> LeaderTerm {
        LeaderTerm {
            term: Term(term),
            leader: NodeId(leader),
        }
    }

    /// A group that changes from one set of voters to another, or has one set.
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
    fn whoever_was_handed_the_lead_has_it_with_the_old_leaders_vote() {
        let (three, five): (&[&[u64]], &[&[u64]]) = (&[&[1, 2, 3]], &[&[1, 2, 3, 4, 5]]);
        let handed = Some((leader_term(6, 1), NodeId(2)));
        type Case<'a> = (
            &'a str,
            &'a [&'a [u64]],
            (u64, u64, bool),
            Option<(LeaderTerm, NodeId)>,
            bool,
        );
        let cases: &[Case<'_>] = &[
            (
                "our vote is the second of three",
                three,
                (7, 2, false),
                handed,
                true,
            ),
            ("of two", &[&[1, 2]], (7, 2, false), handed, true),
            ("it has told us already", three, (7, 2, true), handed, false),
            ("we still lead", three, (6, 1, true), handed, false),
            ("another one stands", three, (7, 3, false), handed, false),
            ("five need a third vote", five, (7, 2, false), handed, false),
            (
                "so may a changing group",
                &[&[1, 2, 3], &[2, 3, 4]],
                (7, 2, false),
                handed,
                false,
            ),
            (
                "one without a vote cannot win",
                &[&[1, 3]],
                (7, 2, false),
                handed,
                false,
            ),
            ("nobody was asked to", three, (7, 2, false), None, false),
            (
                "a later term of ours",
                three,
                (7, 2, false),
                Some((leader_term(8, 1), NodeId(2))),
                false,
            ),
        ];
        for (name, sets, (term, node, is_committed), transfer, want) in cases {
            let vote = vote(Term(*term), NodeId(*node), *is_committed);
            let got = chosen(NodeId(1), &vote, &voters(sets), *transfer, None);
            assert_eq!(got, want.then_some(leader_term(*term, *node)), "{name}");
        }
    }

    #[test]
    fn whoever_has_our_vote_leads_after_a_death() {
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
            ("two of three are left", three, (7, 2, false), dead, true),
            ("after a vote that failed", three, (9, 2, false), dead, true),
            ("five need a third vote", five, (7, 2, false), dead, false),
            (
                "our own candidacy needs the other's",
                three,
                (7, 1, false),
                dead,
                false,
            ),
            (
                "the dead one is back, and stands",
                three,
                (7, 3, false),
                dead,
                false,
            ),
            ("the vote is from before", three, (5, 2, false), dead, false),
            ("nobody died", three, (7, 2, false), None, false),
        ];
        for (name, sets, (term, node, is_committed), died, want) in cases {
            let vote = vote(Term(*term), NodeId(*node), *is_committed);
            let got = chosen(NodeId(1), &vote, &voters(sets), None, *died);
            assert_eq!(got, want.then_some(leader_term(*term, *node)), "{name}");
        }
    }

    #[test]
    fn the_reason_is_what_became_of_the_old_leader() {
        let (older, old, new) = (leader_term(1, 3), leader_term(2, 1), leader_term(3, 2));
        let cases = [
            ("nothing was seen", None, None, ChangeReason::Timeout),
            ("it died", None, Some(old), ChangeReason::Crash),
            ("the one before it died", None, Some(older), ChangeReason::Timeout),
            ("handed to the winner", Some(2), None, ChangeReason::Transfer),
            ("and gone then", Some(2), Some(old), ChangeReason::Transfer),
            (
                "the next one was asked by then",
                Some(3),
                None,
                ChangeReason::Transfer,
            ),
            (
                "it died before anybody took over",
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
