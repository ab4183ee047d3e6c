//! Validates a replica's report of the members and the leader: addresses are well-formed, and the member
//! count is bounded.

use quorate_api::v1;
use quorate_types::{ClusterId, NodeId, Term, check_address};

/// A cluster has one to seven voters and a few learners. Members beyond this number are ignored.
pub(super) const MEMBERS_MAX: usize = 16;

/// The leader, as reported by a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// The leader's node id.
    pub node: NodeId,
    /// The leader's advertised client address, as `host:port`.
    pub address: String,
    /// The leader's term.
    pub term: Term,
}

impl Leader {
    /// Orders leaders in time. openraft lets two candidates win the same term one after the other; the later
    /// leader has the larger node id.
    pub(super) fn rank(&self) -> (Term, NodeId) {
        (self.term, self.node)
    }

    /// Converts the leader named in a redirect or report. Returns `None` if its address is invalid.
    pub(crate) fn from_hint(hint: &v1::LeaderHint) -> Option<Self> {
        check_address(&hint.address).ok()?;
        Some(Self {
            node: NodeId(hint.node_id),
            address: hint.address.clone(),
            term: Term(hint.term),
        })
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ReplicaReport {
    /// `None` while the replica belongs to no cluster.
    pub(super) cluster: Option<ClusterId>,
    pub(super) node: NodeId,
    pub(super) term: Term,
    pub(super) leader: Option<Leader>,
    pub(super) members: Vec<v1::MemberInfo>,
}

impl ReplicaReport {
    pub(crate) fn from_proto(topology: v1::Topology) -> Self {
        let mut members = topology.members;
        members.retain(|member| check_address(&member.client_address).is_ok());
        members.truncate(MEMBERS_MAX);
        Self {
            cluster: ClusterId::from_bytes(&topology.cluster_id).filter(|id| id.0 != 0),
            node: NodeId(topology.node_id),
            term: Term(topology.term),
            leader: topology.leader.as_ref().and_then(Leader::from_hint),
            members,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hint(address: &str) -> Option<v1::LeaderHint> {
        Some(v1::LeaderHint {
            node_id: 2,
            address: address.to_owned(),
            term: 7,
        })
    }

    fn member(address: &str) -> v1::MemberInfo {
        v1::MemberInfo {
            client_address: address.to_owned(),
            ..Default::default()
        }
    }

    #[test]
    fn invalid_parts_of_a_report_are_dropped() {
        let long = format!("{}:1", "a".repeat(300));
        let report = ReplicaReport::from_proto(v1::Topology {
            cluster_id: vec![1; 15],
            leader: hint("http://evil/"),
            members: vec![member(""), member("a:1"), member(&long), member("no port")],
            ..Default::default()
        });
        assert_eq!((report.cluster, report.leader), (None, None));
        assert_eq!(report.members, [member("a:1")]);

        let many = v1::Topology {
            cluster_id: vec![1; 16],
            leader: hint("b:2"),
            members: vec![member("a:1"); 100_000],
            ..Default::default()
        };
        let report = ReplicaReport::from_proto(many);
        assert_eq!(report.members.len(), MEMBERS_MAX);
        assert_eq!(report.leader.map(|l| l.rank()), Some((Term(7), NodeId(2))));
        assert!(report.cluster.is_some());
    }

    #[test]
    fn a_replica_that_has_not_joined_reports_no_cluster() {
        for bytes in [vec![], vec![0; 16]] {
            let forming = v1::Topology {
                cluster_id: bytes,
                ..Default::default()
            };
            assert_eq!(ReplicaReport::from_proto(forming).cluster, None);
        }
    }
}
