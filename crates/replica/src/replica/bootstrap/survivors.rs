//! Tracks survivors: members of existing clusters that an empty replica has heard from. While it knows of a
//! survivor, the replica does not form a new cluster. No I/O.
//!
//! A survivor is remembered until it responds with an empty directory, or this process ends. A timeout would
//! let the empty replicas form a cluster just when an operator has stopped the survivors in order to recover
//! one of them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use quorate_types::{ClusterId, MemberName, NodeId};

use crate::consensus::transport::identify::PeerIdentity;

/// More than the members of any cluster.
const DIALLERS_MAX: usize = 64;

pub(super) const QUORUM_LOSS_ADVICE: &str = "if a majority of the data directories is permanently lost, run \
    `quorate recover` on a surviving replica or restore a backup";

#[derive(Debug, Default)]
pub(super) struct Survivors {
    diallers: BTreeMap<(ClusterId, NodeId), Dialler>,
    /// Peers that reported a cluster when they were asked.
    responders: BTreeMap<MemberName, ClusterId>,
}

/// A member that connected to the liveness port.
#[derive(Debug)]
struct Dialler {
    ip: Option<IpAddr>,
    /// Known once a peer has reported the membership.
    name: Option<MemberName>,
}

impl Survivors {
    pub(super) fn record_dial(&mut self, cluster: ClusterId, node: NodeId, ip: Option<IpAddr>) {
        if self.diallers.len() < DIALLERS_MAX {
            let new = Dialler { ip, name: None };
            self.diallers.entry((cluster, node)).or_insert(new).ip = ip;
        }
    }

    pub(super) fn record_response(&mut self, name: &MemberName, response: &PeerIdentity) {
        let Some(cluster) = response.cluster else {
            self.responders.remove(name);
            self.diallers
                .retain(|_, dialler| dialler.name.as_ref() != Some(name));
            return;
        };
        self.responders.insert(name.clone(), cluster);
        for member in &response.members {
            if let Some(dialler) = self.diallers.get_mut(&(cluster, member.node)) {
                dialler.name = Some(member.name.clone());
            }
        }
    }

    /// The clusters of all survivors, which this replica reports to its peers.
    pub(super) fn clusters(&self) -> BTreeSet<ClusterId> {
        let dialled = self.diallers.keys().map(|(cluster, _)| *cluster);
        dialled.chain(self.responders.values().copied()).collect()
    }

    /// Why the cluster `new` must not be formed, given the survivors known here or to a peer. Initial members
    /// of `new` that have already started Raft dial this replica too, and do not count.
    pub(super) fn reason_to_wait(
        &self,
        new: ClusterId,
        responses: &BTreeMap<MemberName, PeerIdentity>,
    ) -> Option<String> {
        let responders = self.responders.iter();
        let responders = responders.map(|(name, cluster)| (*cluster, format!("{name} is")));
        let diallers = self.diallers.iter().map(|((cluster, node), dialler)| {
            let at = dialler.ip.map(|ip| format!(" at {ip}")).unwrap_or_default();
            (*cluster, format!("this replica was dialled by node {node}{at},"))
        });
        let reported = responses.iter().flat_map(|(name, response)| {
            let clusters = response.seen_clusters.iter();
            clusters.map(move |cluster| (*cluster, format!("{name} has met")))
        });
        let mut all = responders.chain(diallers).chain(reported);
        let (cluster, who) = all.find(|(cluster, _)| *cluster != new)?;
        Some(format!(
            "not forming a new cluster: {who} a member of cluster {cluster}. To join that cluster, add its members to \
             --replicas (with etcd's flags, to --initial-cluster), and restart this replica. Only {QUORUM_LOSS_ADVICE}. \
             To start empty instead, stop that cluster's members or give them empty directories, and then restart the \
             empty replicas"
        ))
    }
}
