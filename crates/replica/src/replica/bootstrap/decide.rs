//! Decides from its peers' responses whether a replica without a log waits, forms a cluster or joins one. It
//! does no I/O. An *incarnation* is the random id of a data directory, and `listed` is the configured replica
//! list.

use std::collections::BTreeMap;

use quorate_store::Identity as StoredIdentity;
use quorate_types::{ClusterId, Incarnation, Member, MemberName, NodeId};
use xxhash_rust::xxh3::Xxh3;

use crate::base::config::MemberConfig;
use crate::base::fault::Fault;
use crate::consensus::transport::identify::PeerIdentity;

pub(super) fn check_owner(name: &MemberName, directory: StoredIdentity) -> Result<StoredIdentity, Fault> {
    if directory.name != *name {
        let why = format!(
            "the data directory belongs to replica {}, but this replica is named {name}; give it its own \
             directory, or start it as {}",
            directory.name, directory.name
        );
        return Err(Fault::Formation { why });
    }
    Ok(directory)
}

/// Whether a replica called `name` may use a directory that was created under another name. `members` is the
/// membership stored in that directory.
///
/// It may if the stored membership already has the new name. Otherwise the old name must be gone from the
/// list, and the directory of a single-member cluster must not be used with a list of several replicas.
pub(super) fn may_rename(
    name: &MemberName,
    directory: &StoredIdentity,
    listed: &[MemberConfig],
    members: &[Member],
) -> bool {
    let is_renamed = |member: &Member| member.node == directory.node && member.name == *name;
    let is_old_name_listed = listed.iter().any(|listed| listed.name == directory.name);
    members.iter().any(is_renamed) || !is_old_name_listed && (listed.len() == 1 || members.len() > 1)
}

/// The cluster and node id under which this replica starts Raft.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StartPlan {
    pub(crate) identity: StoredIdentity,
    /// The founders (initial members), for the first log entry. `None` if the log has that entry or will get
    /// it from the leader.
    pub(crate) founders: Option<BTreeMap<NodeId, Member>>,
}

#[derive(Debug)]
pub(super) enum Decision {
    Start(StartPlan),
    Join(ClusterId),
    Wait(String),
}

pub(super) struct ThisReplica<'a> {
    pub(super) name: &'a MemberName,
    pub(super) incarnation: Incarnation,
    pub(super) join_only: bool,
    /// The saved identity, if the replica stopped after saving it and before writing its first log entry.
    pub(super) directory: Option<&'a StoredIdentity>,
}

/// Decides from the peers' responses. `missing` describes the peers that did not respond.
pub(super) fn decide(
    me: &ThisReplica<'_>,
    listed: &[MemberConfig],
    responses: &BTreeMap<MemberName, PeerIdentity>,
    missing: &[String],
) -> Decision {
    let ThisReplica {
        name: me,
        incarnation,
        join_only,
        directory,
    } = *me;
    let decision = match directory {
        Some(directory) => resume(directory, responses),
        None => use_existing_cluster(me, incarnation, responses),
    };
    if let Some(decision) = decision {
        return decision;
    }
    if join_only {
        let others: Vec<String> = responses
            .keys()
            .map(|name| format!("{name} (not in a cluster yet)"))
            .chain(missing.iter().cloned())
            .collect();
        return Decision::Wait(format!("waiting for a cluster to join: {}", others.join(", ")));
    }
    if !missing.is_empty() {
        return Decision::Wait(format!(
            "waiting for {}; a new cluster forms only when all of its members are running",
            missing.join(", ")
        ));
    }
    let own = names(listed);
    if let Some((name, response)) = responses.iter().find(|(_, response)| response.listed != own) {
        return Decision::Wait(format!(
            "waiting for the replica lists to agree: {name} lists {}, this replica lists {}",
            response.listed.join(", "),
            own.join(", ")
        ));
    }
    let members: BTreeMap<NodeId, Member> = (1..)
        .map(NodeId)
        .zip(listed)
        .map(|(node, listed)| {
            let response = responses.get(&listed.name);
            let mut member = member(
                node,
                listed,
                response.map_or(incarnation, |response| response.incarnation),
            );
            if let Some(response) = response.filter(|_| listed.client_address.is_empty()) {
                member.client_address.clone_from(&response.client_address);
            }
            (node, member)
        })
        .collect();
    let node = members
        .values()
        .find(|member| member.name == *me)
        .map(|member| member.node);
    let node = node.expect("a checked list names the replica itself");
    let cluster = cluster_id(&members);
    // A replica with an identity but no log must have computed the same id. Otherwise it belongs to another
    // cluster.
    let mut decided = responses
        .iter()
        .filter_map(|(name, response)| Some((name, response.cluster?)))
        .chain(directory.map(|own| (me, own.cluster)));
    if let Some((replica, other)) = decided.find(|(_, other)| *other != cluster) {
        return Decision::Wait(format!(
            "waiting for the members of the cluster that {replica} belongs to (cluster {other})"
        ));
    }
    Decision::Start(StartPlan {
        identity: StoredIdentity {
            cluster,
            node,
            incarnation,
            name: me.clone(),
        },
        founders: Some(members),
    })
}

/// Resumes with the saved identity. Returns `None` if the cluster must be formed again.
fn resume(directory: &StoredIdentity, responses: &BTreeMap<MemberName, PeerIdentity>) -> Option<Decision> {
    let is_running = |response: &PeerIdentity| {
        !response.members.is_empty() || response.cluster.is_some_and(|other| other != directory.cluster)
    };
    responses.values().any(is_running).then(|| {
        let mut ours = responses
            .values()
            .filter(|response| response.cluster == Some(directory.cluster));
        Decision::Start(StartPlan {
            identity: directory.clone(),
            founders: ours.find_map(|response| founders_if_among(response, directory.incarnation)),
        })
    })
}

/// The founders of a cluster that may have no leader yet, if `incarnation` is one of them. This replica's log
/// then starts with the same entry as theirs.
fn founders_if_among(response: &PeerIdentity, incarnation: Incarnation) -> Option<BTreeMap<NodeId, Member>> {
    let is_first = response.members_index == 0 && !response.members_committed;
    let members = || response.members.iter();
    (is_first && members().any(|member| member.incarnation == incarnation))
        .then(|| members().map(|member| (member.node, member.clone())).collect())
}

/// Takes this replica's node id in a cluster that has already formed, or joins it. Returns `None` if no peer
/// runs in one.
fn use_existing_cluster(
    me: &MemberName,
    incarnation: Incarnation,
    responses: &BTreeMap<MemberName, PeerIdentity>,
) -> Option<Decision> {
    let in_cluster = || {
        responses
            .iter()
            .filter_map(|(name, response)| Some((name, response.cluster?, response)))
    };
    let (first, cluster, _) = in_cluster().next()?;
    if let Some((other, another, _)) = in_cluster().find(|(_, other, _)| *other != cluster) {
        return Some(Decision::Wait(format!(
            "waiting for the peers to belong to one cluster: {first} belongs to cluster {cluster}, and \
             {other} to {another}; correct the replica list, or stop the replicas of the cluster that was replaced"
        )));
    }
    let ours = |response: &PeerIdentity| {
        let mut members = response.members.iter();
        members
            .find(|member| member.name == *me && member.incarnation == incarnation)
            .map(|member| member.node)
    };
    // Trust the initial membership (index 0) even if it is uncommitted: all founders compute the same one,
    // and nothing can be committed until they start. Trust a later membership only once it is committed.
    let known = in_cluster()
        .filter(|(_, _, response)| response.members_committed || response.members_index == 0)
        .find_map(|(_, _, response)| Some((ours(response)?, founders_if_among(response, incarnation))));
    if let Some((node, founders)) = known {
        return Some(Decision::Start(StartPlan {
            identity: StoredIdentity {
                cluster,
                node,
                incarnation,
                name: me.clone(),
            },
            founders,
        }));
    }
    // A peer that reports no members is starting, or stopped before its first log entry.
    let none_is_running = in_cluster().all(|(_, _, response)| response.members.is_empty());
    (!none_is_running).then_some(Decision::Join(cluster))
}

/// The cluster id that all founders compute: a hash of their names and incarnations.
///
/// Incarnations are random, so two clusters never share an id by accident.
fn cluster_id(members: &BTreeMap<NodeId, Member>) -> ClusterId {
    let mut hash = Xxh3::new();
    for member in members.values() {
        hash.update(member.name.as_str().as_bytes());
        hash.update(&[0]);
        hash.update(&member.incarnation.to_bytes());
    }
    ClusterId(hash.digest128())
}

pub(super) fn names(listed: &[MemberConfig]) -> Vec<String> {
    listed.iter().map(|listed| listed.name.to_string()).collect()
}

pub(crate) fn member(node: NodeId, listed: &MemberConfig, incarnation: Incarnation) -> Member {
    Member {
        node,
        name: listed.name.clone(),
        incarnation,
        peer_address: listed.peer_address.clone(),
        liveness_address: listed.liveness_address.clone(),
        client_address: listed.client_address.clone(),
    }
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
