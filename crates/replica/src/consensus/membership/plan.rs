//! Checks a requested membership change on the leader, and returns the next step or a rejection. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use quorate_types::limits::{CLUSTER_SIZES, VOTERS_MAX};
use quorate_types::{Incarnation, Member, MemberName, NodeId};

use super::{JoiningReplica, MemberChange, MemberError, NEW_VOTERS, OLD_VOTERS};
use crate::consensus::health::fitness::Fitness;

/// A learner that lags by at most this many entries has caught up. It can apply them in less than a second,
/// so promoting it does not stall the cluster.
const LAG_ENTRIES_MAX: u64 = 1_000;

/// What the leader (`me`) knows about the members.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterView {
    pub(crate) me: NodeId,
    /// The voters. During joint consensus, the new voters.
    pub(crate) voters: BTreeSet<NodeId>,
    pub(crate) members: BTreeMap<NodeId, Member>,
    pub(crate) last_log_index: u64,
    /// The last index that each other member is known to have.
    pub(crate) matched: BTreeMap<NodeId, u64>,
    /// The other members whose crash-detection connection is up.
    pub(crate) connected: BTreeSet<NodeId>,
    pub(crate) fitness: BTreeMap<NodeId, Fitness>,
}

impl ClusterView {
    fn is_reachable(&self, node: NodeId) -> bool {
        node == self.me || self.connected.contains(&node)
    }

    fn why_behind(&self, node: NodeId) -> Option<String> {
        if !self.is_reachable(node) {
            return Some("it is not connected".to_owned());
        }
        let Some(matched) = self.matched.get(&node) else {
            return Some("it has not received anything yet".to_owned());
        };
        let lag = self.last_log_index.saturating_sub(*matched);
        (lag > LAG_ENTRIES_MAX).then(|| format!("it is {lag} entries behind"))
    }

    fn check_majority(&self, whose: &'static str, voters: &BTreeSet<NodeId>) -> Result<(), MemberError> {
        let reachable = voters.iter().filter(|node| self.is_reachable(**node)).count();
        let needed = voters.len() / 2 + 1;
        if reachable >= needed {
            return Ok(());
        }
        Err(MemberError::QuorumAtRisk {
            whose,
            voters: voters.len(),
            reachable,
            needed,
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Admission {
    AlreadyMember(NodeId),
    /// Remove the `stale_learners`, which have the replica's name but an older data directory. Then add the
    /// replica as a learner under a new id.
    AddLearner {
        stale_learners: BTreeSet<NodeId>,
    },
}

pub(crate) fn admit(view: &ClusterView, applicant: &JoiningReplica) -> Result<Admission, MemberError> {
    let mut stale_learners = BTreeSet::new();
    for member in view
        .members
        .values()
        .filter(|member| member.name == *applicant.name())
    {
        // An incarnation is the random id of a data directory.
        if member.incarnation == applicant.incarnation() {
            return Ok(Admission::AlreadyMember(member.node));
        }
        if view.is_reachable(member.node) {
            return Err(MemberError::RunsAlready {
                name: member.name.clone(),
                node: member.node,
            });
        }
        // A voter stays until its replacement has caught up; see `voter_replacement`.
        if !view.voters.contains(&member.node) {
            stale_learners.insert(member.node);
        }
    }
    Ok(Admission::AddLearner { stale_learners })
}

/// Returns `last`, the last id just allocated from the cluster's counter, as a node id. If it is too small,
/// returns how many more ids must be allocated.
///
/// The counter never repeats, so no id is reused, not even that of a removed member. The initial members did
/// not get their ids from the counter, so all ids that they could have are skipped.
pub(crate) fn unused_node_id(view: &ClusterView, last: u64) -> Result<NodeId, u64> {
    let initial_members_max = CLUSTER_SIZES.iter().max().copied().unwrap_or_default() as u64;
    let known = view.members.keys().max().map_or(0, |node| node.0);
    let taken = known.max(initial_members_max);
    match last > taken {
        true => Ok(NodeId(last)),
        false => Err(taken - last + 1),
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ChangeStep {
    /// The change has already taken effect.
    Nothing,
    /// The leader is being removed, so `to` must take over first. If `to` is a learner, it is promoted first.
    TransferLeadership { to: NodeId },
    /// Make one joint change to `voters`, and then remove the learners.
    Change {
        voters: BTreeSet<NodeId>,
        remove_learners: BTreeSet<NodeId>,
    },
}

pub(crate) fn change(view: &ClusterView, request: &MemberChange) -> Result<ChangeStep, MemberError> {
    for node in &request.promote {
        if !view.members.contains_key(node) || request.remove.contains(node) {
            return Err(MemberError::NotMember(*node));
        }
    }
    let voters: BTreeSet<NodeId> = view
        .voters
        .union(&request.promote)
        .filter(|node| !request.remove.contains(node))
        .copied()
        .collect();
    let remove_learners: BTreeSet<NodeId> = request
        .remove
        .iter()
        .filter(|node| view.members.contains_key(node) && !view.voters.contains(node))
        .copied()
        .collect();
    if voters == view.voters {
        return Ok(if remove_learners.is_empty() {
            ChangeStep::Nothing
        } else {
            ChangeStep::Change {
                voters,
                remove_learners,
            }
        });
    }
    if voters.is_empty() {
        return Err(MemberError::LastVoter);
    }
    if voters.len() > VOTERS_MAX {
        return Err(MemberError::TooMany {
            voters: voters.len(),
            max: VOTERS_MAX,
        });
    }
    if voters.len().is_multiple_of(2) && !request.force {
        return Err(MemberError::Even { voters: voters.len() });
    }
    for node in voters.difference(&view.voters) {
        if let Some(why) = view.why_behind(*node) {
            return Err(MemberError::Behind { node: *node, why });
        }
    }
    // Both the current and the new voters must have a reachable majority.
    view.check_majority(OLD_VOTERS, &view.voters)?;
    view.check_majority(NEW_VOTERS, &voters)?;
    if request.remove.contains(&view.me) {
        // Choose among the voters that stay, because a leaving voter would have to transfer again.
        let staying = voters.iter().copied().filter(|node| view.is_reachable(*node));
        let best = staying.max_by_key(|node| {
            (
                view.voters.contains(node),
                view.fitness.get(node),
                view.matched.get(node),
            )
        });
        return best
            .map(|to| ChangeStep::TransferLeadership { to })
            .ok_or(MemberError::LastVoter);
    }
    Ok(ChangeStep::Change {
        voters,
        remove_learners,
    })
}

/// The change that replaces a voter whose directory is gone with the caught-up learner of the same name, if
/// there is one. It replaces one voter at a time.
pub(crate) fn voter_replacement(view: &ClusterView) -> Option<MemberChange> {
    let learners = view
        .members
        .values()
        .filter(|member| !view.voters.contains(&member.node));
    for learner in learners {
        let Some(old) = voter_named(view, &learner.name, learner.incarnation) else {
            continue;
        };
        if view.is_reachable(old) || view.why_behind(learner.node).is_some() {
            continue;
        }
        let request = MemberChange {
            promote: BTreeSet::from([learner.node]),
            remove: BTreeSet::from([old]),
            // The number of voters stays the same, so allow it to be even.
            force: true,
            relocate: None,
        };
        if matches!(change(view, &request), Ok(ChangeStep::Change { .. })) {
            return Some(request);
        }
    }
    None
}

/// The change that removes a learner that was to replace a voter, if that voter is back at the same address. This
/// happens when an operator puts intact files back while their replica asks to rejoin.
pub(crate) fn abandoned_replacement(view: &ClusterView) -> Option<MemberChange> {
    let abandoned = view.members.values().find(|learner| {
        !view.voters.contains(&learner.node)
            && !view.is_reachable(learner.node)
            && voter_named(view, &learner.name, learner.incarnation).is_some_and(|old| {
                view.is_reachable(old) && view.members[&old].peer_address == learner.peer_address
            })
    })?;
    Some(MemberChange {
        promote: BTreeSet::new(),
        remove: BTreeSet::from([abandoned.node]),
        force: true,
        relocate: None,
    })
}

fn voter_named(view: &ClusterView, name: &MemberName, except: Incarnation) -> Option<NodeId> {
    let mut voters = view.voters.iter().filter_map(|node| view.members.get(node));
    voters
        .find(|voter| voter.name == *name && voter.incarnation != except)
        .map(|voter| voter.node)
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
