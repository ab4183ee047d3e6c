//! Decides whether the peers in the configured replica list belong to this replica's cluster. No I/O.

use std::collections::BTreeMap;

use quorate_types::{ClusterId, Incarnation, Member, MemberName, NodeId};

use crate::base::fault::Fault;

/// Whether a majority of the listed replicas belongs to this replica's cluster.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ClusterCheck {
    Ours,
    /// A majority belongs to other clusters, so this replica must not serve. The text is for the operator.
    Foreign(String),
    /// Too few have responded.
    Unknown,
}

/// Decides from the peers' cluster ids. This replica counts for its own cluster.
pub(super) fn check_cluster(
    ours: ClusterId,
    replica_count: usize,
    responses: &BTreeMap<MemberName, ClusterId>,
) -> ClusterCheck {
    let is_majority = |count: usize| count * 2 > replica_count;
    let foreign = responses.iter().filter(|(_, cluster)| **cluster != ours);
    let foreign = Vec::from_iter(foreign.map(|(name, cluster)| format!("{name} has {cluster}")));
    // One foreign replica in the list must not stop the replicas that belong together.
    if is_majority(1 + responses.len() - foreign.len()) {
        return ClusterCheck::Ours;
    }
    if !is_majority(foreign.len()) {
        return ClusterCheck::Unknown;
    }
    ClusterCheck::Foreign(format!(
        "the data directory belongs to another cluster than most listed replicas: its cluster id is {ours}, but {}; \
         give this replica the directory that it had in their cluster, or the replica list of its own cluster. If \
         they were forked or recovered without it, add it again, on an empty directory. If all were just restored, \
         restore each again, with the same file, list and flags",
        foreign.join(", and ")
    ))
}

/// Fails at the first start of a restored `node`, unless the restored `members` are a majority of the listed replicas.
/// Otherwise the rest of the list could have been restored in the same way, and both parts would take writes.
pub(super) fn check_restored_members(
    node: NodeId,
    members: &[Member],
    replica_count: usize,
) -> Result<(), Fault> {
    let is_first_start = |member: &Member| member.node == node && member.incarnation == Incarnation::UNKNOWN;
    if !members.iter().any(is_first_start) || members.len() * 2 > replica_count {
        return Ok(());
    }
    let names = Vec::from_iter(members.iter().map(|member| member.name.as_str())).join(", ");
    let why = format!(
        "the data directory was restored for a cluster of only {names}, but {replica_count} replicas are listed, so \
         each host could become a different cluster; move the directory away, and restore again on each host with \
         the whole list. To run this smaller cluster instead, list only {names} at its first start"
    );
    Err(Fault::Formation { why })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(name: &str) -> MemberName {
        MemberName::new(name).expect("a good name")
    }

    #[test]
    fn a_replica_is_foreign_only_among_a_majority_of_other_clusters() {
        let (ours, other, third) = (ClusterId(1), ClusterId(2), ClusterId(3));
        let cases: &[(&str, usize, &[ClusterId], &str)] = &[
            ("a cluster of one", 1, &[], "ours"),
            ("no responses", 3, &[], "unknown"),
            ("one peer in our cluster", 3, &[ours], "ours"),
            ("one foreign peer", 3, &[other], "unknown"),
            ("one foreign and one of ours", 3, &[other, ours], "ours"),
            ("two foreign peers", 3, &[other, other], "foreign"),
            ("two of different clusters", 3, &[other, third], "foreign"),
            (
                "two of five in different clusters",
                5,
                &[other, ours, third, ours],
                "ours",
            ),
            ("two foreign of five", 5, &[other, other], "unknown"),
            (
                "three foreign of five",
                5,
                &[other, other, ours, other],
                "foreign",
            ),
        ];
        for (case, replica_count, clusters, want) in cases {
            let responses = clusters
                .iter()
                .zip('b'..)
                .map(|(cluster, replica)| (name(&replica.to_string()), *cluster));
            let got = match check_cluster(ours, *replica_count, &responses.collect()) {
                ClusterCheck::Ours => "ours",
                ClusterCheck::Unknown => "unknown",
                ClusterCheck::Foreign(why) => {
                    assert!(
                        why.contains("belongs to another cluster") && !why.contains('\n'),
                        "{case}: {why}"
                    );
                    "foreign"
                }
            };
            assert_eq!(got, *want, "{case}");
        }
    }

    #[test]
    fn restored_members_first_start_only_as_a_majority_of_the_list() {
        let (first, later) = (Incarnation::UNKNOWN, Incarnation(7));
        for (restored, listed, incarnation, starts) in [
            (1, 1, first, true),
            (1, 2, first, false),
            (1, 3, first, false),
            (1, 3, later, true),
            (3, 1, first, true),
            (3, 5, first, true),
        ] {
            let member = |node| Member {
                node: NodeId(node),
                incarnation,
                ..Member::default()
            };
            let checked =
                check_restored_members(NodeId(1), &Vec::from_iter((1..=restored).map(member)), listed);
            assert_eq!(checked.is_ok(), starts, "{restored} of {listed}, {incarnation}");
        }
    }
}
