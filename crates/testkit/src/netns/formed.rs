//! Checks that all replicas report the same cluster and leader.
//!
//! Replicas are queried by address, because a replica's node id changes when it is replaced.

use quorate_api::v1;

/// A cluster whose replicas agree on the membership and the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormedCluster {
    /// The cluster id, 16 bytes long.
    pub cluster_id: Vec<u8>,
    /// The leader's host.
    pub leader: usize,
}

/// Returns the cluster if all replicas are its voters and report the same leader.
pub(super) fn formed_cluster(topologies: &[Option<v1::Topology>]) -> Option<FormedCluster> {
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
        |topology: &Option<v1::Topology>| topology.as_ref().is_some_and(|it| it.node_id == leader);
    topologies.iter().all(agrees).then_some(())?;
    Some(FormedCluster {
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
                "both agree",
                vec![topology(7, 8, &two), topology(8, 8, &two)],
                Some(1),
            ),
            ("a replica is down", vec![topology(7, 7, &two), None], None),
            (
                "two leaders",
                vec![topology(7, 7, &two), topology(8, 8, &two)],
                None,
            ),
            (
                "a replica is a learner",
                vec![topology(7, 7, &[true, false]), topology(8, 7, &[true, false])],
                None,
            ),
            (
                "a third member is listed",
                vec![topology(7, 7, &[true; 3]), topology(8, 7, &[true; 3])],
                None,
            ),
            (
                "the leader is not among the replicas",
                vec![topology(7, 9, &two), topology(8, 9, &two)],
                None,
            ),
        ];
        for (name, topologies, want) in cases {
            assert_eq!(
                formed_cluster(&topologies).map(|formed| formed.leader),
                want,
                "{name}"
            );
        }
    }
}
