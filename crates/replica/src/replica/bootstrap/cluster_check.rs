//! Decides whether the peers in the configured replica list belong to this replica's cluster. No I/O.

use std::collections::BTreeMap;

use quorate_types::{ClusterId, MemberName};

/// Which cluster a majority of the listed replicas belongs to.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ClusterCheck {
    Ours,
    /// Another cluster, so this replica can never take part. The text is for the operator.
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
    let members_of = |cluster: ClusterId| responses.iter().filter(move |(_, other)| **other == cluster);
    // One foreign replica in the list must not stop the replicas that belong together.
    if is_majority(1 + members_of(ours).count()) {
        return ClusterCheck::Ours;
    }
    let others = responses
        .values()
        .find(|other| **other != ours && is_majority(members_of(**other).count()));
    let Some(other) = others else {
        return ClusterCheck::Unknown;
    };
    let names: Vec<String> = members_of(*other).map(|(name, _)| name.to_string()).collect();
    ClusterCheck::Foreign(format!(
        "the data directory belongs to another cluster: its cluster id is {ours}, but the cluster id of {} \
         is {other}; give this replica the directory that it had in their cluster, or the replica list of \
         its own cluster. If they were forked or recovered without it, add it again, on an empty directory",
        names.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(name: &str) -> MemberName {
        MemberName::new(name).expect("a good name")
    }

    #[test]
    fn a_replica_is_foreign_only_among_a_majority_of_another_cluster() {
        let (ours, other, third) = (ClusterId(1), ClusterId(2), ClusterId(3));
        let cases: &[(&str, usize, &[ClusterId], &str)] = &[
            ("a cluster of one", 1, &[], "ours"),
            ("no responses", 3, &[], "unknown"),
            ("one peer in our cluster", 3, &[ours], "ours"),
            ("one foreign peer", 3, &[other], "unknown"),
            ("one foreign and one of ours", 3, &[other, ours], "ours"),
            ("two foreign peers", 3, &[other, other], "foreign"),
            ("two of different clusters", 3, &[other, third], "unknown"),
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
}
