//! The cluster and its members, as the leader reports them.

use futures_util::FutureExt;
use quorate_client::{Client, Error as ClientError};

use crate::connection::ClientSettings;
use crate::error::Error;
use crate::stateful_set::StatefulSet;
use crate::target::Target;

/// A learner at most this many entries behind counts as caught up. The leader makes the final check.
const LAG_ENTRIES_MAX: u64 = 1_000;

pub(crate) struct Cluster {
    pub(crate) id: String,
    pub(crate) members: Vec<Member>,
    peer_addresses: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) node_id: u64,
    pub(crate) client_address: String,
    pub(crate) voter: bool,
    pub(crate) leader: bool,
    /// The member is the leader, or is connected to it.
    pub(crate) connected: bool,
    /// The member is connected and has nearly all of the leader's log, so a learner can be promoted.
    pub(crate) caught_up: bool,
    /// False for a member that was added and has not joined yet.
    pub(crate) started: bool,
}

impl Cluster {
    pub(crate) async fn read(
        connection: &dyn ClientSettings,
        client: &Client,
        set: &StatefulSet,
        target: &Target,
    ) -> Result<Self, Error> {
        // Require a ready pod. Pods on volumes copied from another cluster are never ready, and would report
        // the members of that cluster.
        if !set.pods.iter().any(|pod| pod.is_ready) {
            return Err(Error::Retry(
                "no pod is ready; the log of each says why".to_owned(),
            ));
        }
        let cluster = Self::from_leader(client).boxed_local().await;
        let cluster = cluster.map_err(|error| connection.convert_error(error))?;
        // DNS may still return the freed address of a pod, which another installation has since been given.
        if let Some(domain) = &target.peers_dns
            && !cluster
                .peer_addresses
                .iter()
                .any(|address| is_in_domain(address, domain))
        {
            return Err(Error::Retry(format!(
                "a seed leads to cluster {}, which has no member in {domain}",
                cluster.id
            )));
        }
        Ok(cluster)
    }

    async fn from_leader(client: &Client) -> Result<Self, ClientError> {
        let mut unstarted = match client.cluster().pending_members().await {
            // The caller may lack the permission, or the server may not know this call.
            Err(ClientError::Denied { .. } | ClientError::Protocol { .. }) => Vec::new(),
            unstarted => unstarted?,
        };
        let leader = client.ready().await?.node;
        let status = client.cluster().status(leader).await?;
        let topology = status.topology.unwrap_or_default();
        let (mut members, mut peer_addresses) = (Vec::new(), Vec::new());
        for member in topology.members {
            peer_addresses.push(member.peer_address);
            // A pending member may have joined between the two calls.
            unstarted.retain(|pending| pending.node_id != member.node_id);
            let is_leader = member.node_id == leader.0;
            let mut connected_peers = status.peers.iter().filter(|peer| peer.linked);
            let peer = connected_peers.find(|peer| peer.node_id == member.node_id);
            let matched = peer.map_or(0, |peer| peer.matched_index);
            members.push(Member {
                name: member.name,
                node_id: member.node_id,
                client_address: member.client_address,
                voter: member.voter,
                leader: is_leader,
                connected: is_leader || peer.is_some(),
                caught_up: is_leader
                    || matched > 0 && status.last_log_index.saturating_sub(matched) <= LAG_ENTRIES_MAX,
                started: true,
            });
        }
        members.extend(unstarted.into_iter().map(|pending| Member {
            name: pending.name,
            node_id: pending.node_id,
            ..Member::default()
        }));
        let id = base16ct::lower::encode_string(&topology.cluster_id);
        Ok(Self {
            id,
            members,
            peer_addresses,
        })
    }

    pub(crate) fn has_joined(&self, name: &str) -> bool {
        self.members
            .iter()
            .any(|member| member.started && member.name == name)
    }
}

/// Compares only the service and the namespace, because the rest of a pod's name is optional.
fn is_in_domain(address: &str, domain: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.split_once('.').is_some_and(|(_pod, rest)| {
        let labels = rest.split('.').zip(domain.trim_matches('.').split('.'));
        labels.take(2).all(|(one, other)| one.eq_ignore_ascii_case(other))
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_pod_of_another_service_or_namespace_is_foreign() {
        for (address, want) in [
            ("q-0.peers.ours.svc.cluster.local:2380", true),
            ("q-0.peers.ours:2380", true),
            ("q-0.peers:2380", true),
            ("q-0.peers.theirs.svc:2380", false),
            ("q-0.other.ours.svc:2380", false),
            ("10.0.0.1:2380", false),
            ("q-0:2380", false),
        ] {
            assert_eq!(super::is_in_domain(address, "peers.ours.svc."), want, "{address}");
        }
    }
}
