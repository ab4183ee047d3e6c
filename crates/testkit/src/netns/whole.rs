//! Checks that all replicas of a group report the same cluster and leader.
//!
//! Replicas are queried by address, because a replica's node id changes when it is replaced.

use std::time::Duration;

use quorate_api::v1;
use tokio::time::{sleep, timeout};
use tonic::Request;
use tonic::transport::Endpoint;

use super::Group;
use crate::error::KitError;

/// The timeout of one status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// A cluster whose replicas agree on the membership and the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Whole {
    /// The cluster id, 16 bytes long.
    pub cluster_id: Vec<u8>,
    /// The leader's host.
    pub leader: usize,
}

impl Group {
    /// Returns the status of the replica on `host`, or `None` if it does not respond.
    pub async fn says(&self, host: usize) -> Option<v1::StatusResponse> {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.seed(host))).ok()?;
        let mut client =
            v1::cluster_client::ClusterClient::new(endpoint.connect_timeout(STATUS_TIMEOUT).connect_lazy());
        let mut request = Request::new(v1::StatusRequest {});
        request.set_timeout(STATUS_TIMEOUT);
        let response = timeout(STATUS_TIMEOUT, client.status(request)).await;
        Some(response.ok()?.ok()?.into_inner())
    }

    /// Waits until all replicas are voters of one cluster and know the same leader.
    ///
    /// # Errors
    /// [`KitError::Waited`] when it takes longer than `patience`, with what each said last.
    pub async fn whole(&self, patience: Duration) -> Result<Whole, KitError> {
        let mut last = Vec::new();
        let polling = async {
            loop {
                last.clear();
                for host in self.others(&[]) {
                    last.push(self.says(host).await.and_then(|status| status.topology));
                }
                if let Some(whole) = whole(&last) {
                    return whole;
                }
                sleep(Duration::from_millis(20)).await;
            }
        };
        let waited = timeout(patience, polling).await;
        waited.map_err(|_| {
            let what = "all replicas are voters of one cluster with one leader";
            KitError::waited(what, patience, format!("{last:?}"))
        })
    }
}

/// Returns the cluster if all replicas are its voters and report the same leader.
fn whole(topologies: &[Option<v1::Topology>]) -> Option<Whole> {
    let first = topologies.first()?.as_ref()?;
    let leader = first.leader.as_ref()?.node_id;
    let agrees = |topology: &Option<v1::Topology>| {
        topology.as_ref().is_some_and(|topology| {
            topology.cluster_id == first.cluster_id
                && topology.leader == first.leader
                && topology.members.len() == topologies.len()
                && topology.members.iter().all(|member| member.voter)
        })
    };
    let is_leader =
        |topology: &Option<v1::Topology>| topology.as_ref().is_some_and(|one| one.node_id == leader);
    topologies.iter().all(agrees).then_some(())?;
    Some(Whole {
        cluster_id: first.cluster_id.clone(),
        leader: topologies.iter().position(is_leader)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_replicas_must_report_the_same_cluster() {
        let topology = |node_id, leader, voters: &[bool]| {
            let member = |voter: &bool| v1::MemberInfo {
                voter: *voter,
                ..Default::default()
            };
            Some(v1::Topology {
                node_id,
                leader: Some(v1::LeaderHint {
                    node_id: leader,
                    ..Default::default()
                }),
                members: voters.iter().map(member).collect(),
                ..Default::default()
            })
        };
        let two = [true, true];
        let cases = [
            ("no replica", vec![], None),
            (
                "one and the same",
                vec![topology(7, 8, &two), topology(8, 8, &two)],
                Some(1),
            ),
            ("one does not respond", vec![topology(7, 7, &two), None], None),
            (
                "two leaders",
                vec![topology(7, 7, &two), topology(8, 8, &two)],
                None,
            ),
            (
                "one is a learner",
                vec![topology(7, 7, &[true, false]), topology(8, 7, &[true, false])],
                None,
            ),
            (
                "one is left over",
                vec![topology(7, 7, &[true; 3]), topology(8, 7, &[true; 3])],
                None,
            ),
            (
                "the leader is none of them",
                vec![topology(7, 9, &two), topology(8, 9, &two)],
                None,
            ),
        ];
        for (name, topologies, want) in cases {
            assert_eq!(whole(&topologies).map(|whole| whole.leader), want, "{name}");
        }
    }
}
