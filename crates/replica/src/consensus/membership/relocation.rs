//! Changes the addresses of a member that keeps its data directory and node id.
//!
//! The change is written only if a majority of the voters responds at the new membership's addresses, so a
//! mistyped address can disconnect one replica but never a majority. The member may start at its new address
//! before or after the change. Another process at that address does no harm, because every request and
//! liveness link names the cluster and the node that it is for. That prevents the split brain that openraft's
//! guide describes under "Updating Node Metadata". The client and liveness ports cannot be changed, because
//! etcd's `MemberUpdate` does not carry them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_host::{Network, channel_endpoint};
use quorate_types::{Member, NodeId, check_address};

use super::plan::ClusterView;
use super::{MemberError, NEW_VOTERS, Relocation};
use crate::consensus::transport::identify::identify_peer;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MoveStep {
    Write,
    /// The member leads and would be unreachable at its new address, so it must transfer leadership first.
    TransferLeadership,
}

/// The member with its new addresses, or `None` if it already has them.
pub(crate) fn moved_member(view: &ClusterView, request: &Relocation) -> Result<Option<Member>, MemberError> {
    let old = view.members.get(&request.node);
    let old = old.ok_or(MemberError::NotMember(request.node))?;
    if old.peer_address == request.peer_address {
        return Ok(None);
    }
    let (old_host, new_host) = (host_port(&old.peer_address).0, host_port(&request.peer_address).0);
    let on_new_host = |address: &str| match host_port(address) {
        (host, port) if host == old_host => format!("{new_host}:{port}"),
        _ => address.to_owned(),
    };
    let new = Member {
        peer_address: request.peer_address.clone(),
        liveness_address: match old.liveness_address == old.peer_address {
            true => request.peer_address.clone(),
            false => on_new_host(&old.liveness_address),
        },
        client_address: on_new_host(&old.client_address),
        ..old.clone()
    };
    let others = view.members.values().filter(|other| other.node != new.node);
    // Unchanged addresses are not checked: a learner that is about to replace this member has them too.
    let pairs = addresses(&new).into_iter().zip(addresses(old));
    let (unchanged, mut changed): (Vec<_>, Vec<_>) = pairs.partition(|(address, before)| address == before);
    // A port that peers and liveness links share counts once.
    changed.dedup();
    let unchanged = unchanged.into_iter().map(|(address, _)| address);
    let mut taken: BTreeSet<&String> = others.flat_map(addresses).chain(unchanged).collect();
    for (address, _) in changed {
        check(address).map_err(MemberError::Address)?;
        if !taken.insert(address) {
            return Err(MemberError::Address(format!(
                "another listener already uses {address}"
            )));
        }
    }
    Ok(Some(new))
}

/// The voters that respond at the addresses they will have once `moved` is written. An open
/// crash-detection connection does not show that, because it survives an address change.
pub(crate) async fn responding_voters(
    view: &ClusterView,
    moved: &Member,
    network: &Arc<dyn Network>,
) -> BTreeSet<NodeId> {
    let voters = view.voters.iter().filter_map(|node| view.members.get(node));
    let calls = voters.map(|voter| async move {
        let member = if voter.node == moved.node { moved } else { voter };
        let response = identify_peer(&member.name, &member.peer_address, network)
            .await
            .ok()?;
        // The incarnation is the random id of the member's data directory.
        member
            .incarnation
            .admits(response.incarnation)
            .then_some(member.node)
    });
    join_all(calls).await.into_iter().flatten().collect()
}

/// Decides the next step for `node`, given the voters in `responding`.
pub(crate) fn next_step(
    view: &ClusterView,
    node: NodeId,
    responding: &BTreeSet<NodeId>,
) -> Result<MoveStep, MemberError> {
    let (voters, reachable) = (view.voters.len(), view.voters.intersection(responding).count());
    let needed = voters / 2 + 1;
    if reachable < needed {
        return Err(MemberError::QuorumAtRisk {
            whose: NEW_VOTERS,
            voters,
            reachable,
            needed,
        });
    }
    Ok(match node == view.me && !responding.contains(&node) {
        true => MoveStep::TransferLeadership,
        false => MoveStep::Write,
    })
}

fn addresses(member: &Member) -> [&String; 3] {
    [
        &member.peer_address,
        &member.liveness_address,
        &member.client_address,
    ]
}

fn host_port(address: &str) -> (&str, &str) {
    address.rsplit_once(':').unwrap_or((address, ""))
}

fn check(address: &str) -> Result<(), String> {
    check_address(address).map_err(|error| error.to_string())?;
    match channel_endpoint(address, Duration::ZERO) {
        Ok(_) => Ok(()),
        Err(_) => Err(format!(
            "{address:?} contains a character that is not valid in a host name"
        )),
    }
}

#[cfg(test)]
#[path = "relocation_tests.rs"]
mod tests;
