//! Who leads, as this replica sees it, and how the last change came about.
//!
//! Promises: [`Leadership`] never names a leader whose process this replica knows to be gone, nor one that it has not
//! heard of since it started itself: the vote on its disk may be for a leader that died long ago. `serving` is true only
//! once this replica leads and has applied the first entry of its own term, so that its state includes everything that
//! any earlier leader acknowledged. Between two replicas' views the one with the higher term is right.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use quorate_host::Clock;
use quorate_types::{Member, NodeId, Term};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::failover::Reign;
use crate::failover::observed::Observed;
use crate::failover::timeline::{Step, Timeline};
use crate::metrics::Metrics;
use crate::raft::membership::name_of;
use crate::raft::types::{Membership, Raft, Vote};

/// A replica's view of who the leader is.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Leadership {
    /// The highest term that this replica has seen.
    pub term: Term,
    /// The leader, or `None` if no leader is known.
    pub leader: Option<Leader>,
    /// Whether this replica is the leader.
    pub is_me: bool,
    /// Whether this replica is the leader and has applied the first entry of its term, so that it can serve
    /// requests.
    pub serving: bool,
}

/// The identity and address of the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// Its node id.
    pub node: NodeId,
    /// Its `host:port` for clients.
    pub client_address: String,
}

/// Why leadership changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ChangeReason {
    /// The cluster elected its first leader.
    Formation,
    /// A majority saw the old leader's process end.
    Crash,
    /// The old leader's heartbeats stopped, and the election timeout passed.
    Timeout,
    /// The old leader transferred leadership.
    Transfer,
}

impl ChangeReason {
    /// Returns the label used in metrics and in status output.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Formation => "formation",
            Self::Crash => "crash",
            Self::Timeout => "timeout",
            Self::Transfer => "transfer",
        }
    }
}

/// A leader change, as seen by this replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderChange {
    /// The new leader's term.
    pub term: Term,
    /// The new leader.
    pub node: NodeId,
    /// Why the leader changed.
    pub reason: ChangeReason,
    /// When this replica learned of the new leader, in Unix milliseconds.
    pub at_unix_ms: u64,
    /// How long this replica knew of no leader before then.
    pub took: Duration,
    /// The failover steps that this replica took part in, each with its time on the machine's monotonic
    /// clock, in nanoseconds.
    pub steps: Vec<(Step, u64)>,
}

/// What the task works with.
pub(crate) struct LeadershipTask {
    pub(crate) me: NodeId,
    pub(crate) raft: Raft,
    pub(crate) observed: Arc<Observed>,
    /// True while this replica leads and no majority answers it.
    pub(crate) isolated: watch::Receiver<bool>,
    pub(crate) timeline: Arc<Timeline>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Arc<Metrics>,
    /// The newest reign whose first entry this replica has applied.
    pub(crate) applied_reign: watch::Receiver<Option<Reign>>,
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
        let mut known: Option<Reign> = None;
        let mut voters = Vec::new();
        loop {
            let (now, members, votes) = {
                let server = raft.borrow_and_update();
                let alive = crate::peer::service::reign_of(&server.vote).filter(|reign| {
                    let is_met = reign.leader == self.me || self.observed.run_of(*reign).is_some();
                    server.current_leader == Some(reign.leader)
                        && is_met
                        && !self.observed.leader_is_dead(*reign)
                });
                let membership = server.membership_config.membership();
                let members: Vec<Member> = membership.nodes().map(|(_, member)| member.clone()).collect();
                let leads = server.state == ServerState::Leader && !*self.isolated.borrow_and_update();
                let is_me = leads && alive.is_some_and(|reign| reign.leader == self.me);
                let chosen = || {
                    let (handed_over, died) = (self.observed.transfer_by(self.me), self.observed.died());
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
            let settled = settled.map(|leader| Reign {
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
                changed = self.applied_reign.changed() => changed.is_err(),
                changed = self.isolated.changed() => changed.is_err(),
                () = observed.changed() => false,
                () = stop.cancelled() => true,
            };
            if gone {
                return;
            }
        }
    }

    fn view(&self, term: Term, alive: Option<Reign>, is_me: bool, members: &[Member]) -> Leadership {
        let leader = alive
            .filter(|reign| reign.leader != self.me || is_me)
            .and_then(|reign| {
                let member = members.iter().find(|member| member.node == reign.leader)?;
                Some(Leader {
                    node: reign.leader,
                    client_address: member.client_address.clone(),
                })
            });
        let serving = is_me && *self.applied_reign.borrow() == alive;
        Leadership {
            term,
            is_me: is_me && leader.is_some(),
            serving: serving && leader.is_some(),
            leader,
        }
    }

    /// Notes how a new leader came to be one, and gives it; `None` when nothing has changed.
    fn note(&self, old: Option<Reign>, new: Option<Reign>, took: Duration) -> Option<LeaderChange> {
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
    fn reason(&self, old: Option<Reign>, new: Reign) -> Option<ChangeReason> {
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
    handed_over: Option<(Reign, NodeId)>,
    died: Option<Reign>,
) -> Option<Reign> {
    let candidate = Reign::of(&vote.leader_id);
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
fn reason(old: Reign, new: Reign, handed_to: Option<NodeId>, died: Option<Reign>) -> ChangeReason {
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

    use super::{ChangeReason, Member, Membership, NodeId, Reign, Term, chosen, reason};
    use crate::raft::types::vote;

    fn reign(term: u64, leader: u64) -> Reign {
        Reign {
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
        let handed = Some((reign(6, 1), NodeId(2)));
        type Case<'a> = (
            &'a str,
            &'a [&'a [u64]],
            (u64, u64, bool),
            Option<(Reign, NodeId)>,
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
                Some((reign(8, 1), NodeId(2))),
                false,
            ),
        ];
        for (name, sets, (term, node, is_committed), transfer, want) in cases {
            let vote = vote(Term(*term), NodeId(*node), *is_committed);
            let got = chosen(NodeId(1), &vote, &voters(sets), *transfer, None);
            assert_eq!(got, want.then_some(reign(*term, *node)), "{name}");
        }
    }

    #[test]
    fn whoever_has_our_vote_leads_after_a_death() {
        let (three, five): (&[&[u64]], &[&[u64]]) = (&[&[1, 2, 3]], &[&[1, 2, 3, 4, 5]]);
        let dead = Some(reign(6, 3));
        type Case<'a> = (&'a str, &'a [&'a [u64]], (u64, u64, bool), Option<Reign>, bool);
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
            assert_eq!(got, want.then_some(reign(*term, *node)), "{name}");
        }
    }

    #[test]
    fn the_reason_is_what_became_of_the_old_leader() {
        let (older, old, new) = (reign(1, 3), reign(2, 1), reign(3, 2));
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
