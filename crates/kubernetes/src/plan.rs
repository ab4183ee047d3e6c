//! Chooses the next step of a membership change or a rolling update of pods. No I/O.
//!
//! Kubernetes' own rolling update of a `Parallel` StatefulSet deletes the highest pod even while another is
//! down. Here a pod is only replaced if the quorum does not depend on it.

use crate::cluster::Member;
use crate::stateful_set::{Pod, StatefulSet};

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Done,
    /// Nothing can be done now, for this reason.
    Wait(String),
    /// Replace an outdated pod that is not ready, bypassing the disruption budget, which might forbid it.
    Delete(Pod),
    /// Replace an outdated pod, if the disruption budget allows it.
    Evict(Pod),
    /// Add these pods as pending members, which allows them to join.
    AllowJoin(Vec<String>),
    ChangeMembers {
        promote: Vec<Member>,
        remove: Vec<Member>,
    },
}

/// Chooses the next step. `members` is the leader's member list, or the reason why it is unavailable.
pub(crate) fn next_step(set: &StatefulSet, members: Result<&[Member], String>) -> Step {
    if let Some(pod) = replaceable_while_down(set, members.as_deref().unwrap_or_default()) {
        return Step::Delete(pod.clone());
    }
    let members = match members {
        Ok(members) => members,
        Err(why) => return Step::Wait(why),
    };
    // Change the membership first: after scaling from five voters to three pods, the quorum needs every pod.
    match membership_step(set, members) {
        Step::Done => rolling_update_step(set, members),
        step => step,
    }
}

/// An outdated pod that is down and safe to replace. It may need the update in order to start again.
fn replaceable_while_down<'a>(set: &'a StatefulSet, members: &[Member]) -> Option<&'a Pod> {
    let pods = || {
        set.pods
            .iter()
            .filter(|pod| !pod.is_ready && !set.is_surplus(&pod.name))
    };
    // If the new template does not work, replace no more pods: the old pods may still recover.
    if pods().any(|pod| !pod.is_outdated && (!pod.is_running || pod.has_restarted)) {
        return None;
    }
    // A running replica may vote even if unready, so replace it only if the ready voters are a majority.
    let voters = || members.iter().filter(|member| member.voter);
    let ready = voters().filter(|voter| voter.connected && set.is_ready(&voter.name));
    let has_ready_majority = ready.count() > voters().count() / 2;
    pods().find(|pod| pod.is_outdated && !pod.is_terminating && (!pod.is_running || has_ready_majority))
}

/// Chooses the next step towards having one voter per pod. Members not named like a pod are left alone.
pub(crate) fn membership_step(set: &StatefulSet, members: &[Member]) -> Step {
    let desired = set.desired_pods();
    let named =
        |name: &str| -> Vec<&Member> { members.iter().filter(|member| member.name == name).collect() };
    let unknown = Vec::from_iter(desired.iter().filter(|name| named(name).is_empty()).cloned());
    if !unknown.is_empty() {
        return Step::AllowJoin(unknown);
    }
    let mut promote = Vec::new();
    for name in &desired {
        match named(name)[..] {
            [voter] if voter.voter => {}
            [learner] if learner.caught_up => promote.push(learner.clone()),
            // Two members with one name mean a lost volume. The leader replaces the old member by itself.
            _ => return Step::Wait(format!("{name} has not joined and caught up yet")),
        }
    }
    let surplus = members.iter().filter(|member| set.is_surplus(&member.name));
    let remove: Vec<Member> = surplus.cloned().collect();
    if promote.is_empty() && remove.is_empty() {
        return Step::Done;
    }
    match members
        .iter()
        .find(|member| !member.connected && desired.contains(&member.name))
    {
        Some(member) => Step::Wait(format!("{} is not connected to the leader", member.name)),
        None => Step::ChangeMembers { promote, remove },
    }
}

fn rolling_update_step(set: &StatefulSet, members: &[Member]) -> Step {
    if let Some(name) = set.desired_pods().iter().find(|name| !set.is_ready(name)) {
        return Step::Wait(format!("{name} is not ready"));
    }
    // A pod stays ready for some seconds after its replica is cut off.
    if let Some(voter) = members.iter().find(|member| member.voter && !member.connected) {
        return Step::Wait(format!("{} is not connected to the leader", voter.name));
    }
    if let Some(pod) = set.pods.iter().find(|pod| set.is_surplus(&pod.name)) {
        return Step::Wait(format!("{} has not been deleted yet", pod.name));
    }
    // The leader goes last, so that leadership moves once.
    let is_leader = |pod: &Pod| {
        members
            .iter()
            .any(|member| member.leader && member.name == pod.name)
    };
    let outdated = set.pods.iter().filter(|pod| pod.is_outdated);
    match outdated.max_by_key(|pod| !is_leader(pod)) {
        None => Step::Done,
        Some(_) if set.available < set.replicas => {
            Step::Wait("not every pod has been ready for minReadySeconds yet".to_owned())
        }
        Some(pod) => Step::Evict(pod.clone()),
    }
}

#[cfg(test)]
mod tests;
