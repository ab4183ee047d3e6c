//! Derives the ids of a restored cluster from the backup, the member list and a user-chosen cluster token.
//!
//! The replicas are restored separately, so nothing here is random. The same inputs, with the members in any
//! order, give the same cluster id and node ids. Different inputs give a different cluster.
//!
//! The incarnations (the ids of data directories) are random, so the plan leaves them unknown. Each member
//! publishes its own when it first runs.

use std::collections::BTreeMap;

use quorate_types::{ClusterId, Incarnation, Member, NodeId};
use xxhash_rust::xxh3::Xxh3;

use super::file::BackupContents;
use crate::base::config::MemberConfig;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NewCluster {
    pub(super) cluster: ClusterId,
    pub(super) members: BTreeMap<NodeId, Member>,
}

/// Plans a cluster of `replicas`, which must be sorted by name.
pub(super) fn plan(
    backup: &BackupContents,
    replicas: &[MemberConfig],
    token: &str,
    raises_revisions: bool,
) -> NewCluster {
    // Replicas that disagree about the raise must not form one cluster.
    let mut hash = FieldHasher::new(match raises_revisions {
        true => "a restored cluster with raised revisions",
        false => "a restored cluster",
    });
    hash.field(&backup.cluster.to_bytes())
        .field(&backup.digest.to_be_bytes())
        .field(&backup.crc.to_be_bytes())
        .field(token.as_bytes());
    for config in replicas {
        hash.field(config.name.as_str().as_bytes())
            .field(config.peer_address.as_bytes())
            .field(config.liveness_address.as_bytes())
            .field(config.client_address.as_bytes());
    }
    let cluster = ClusterId(hash.0.digest128());
    let member = |(node, config): (u64, &MemberConfig)| {
        let member = Member {
            node: NodeId(node),
            name: config.name.clone(),
            incarnation: Incarnation::UNKNOWN,
            peer_address: config.peer_address.clone(),
            liveness_address: config.liveness_address.clone(),
            client_address: config.client_address.clone(),
        };
        (NodeId(node), member)
    };
    NewCluster {
        cluster,
        members: (1..).zip(replicas).map(member).collect(),
    }
}

/// Prefixes each field with its length, so that different lists of fields give different input.
struct FieldHasher(Xxh3);

impl FieldHasher {
    fn new(domain: &str) -> Self {
        let mut hash = Self(Xxh3::new());
        hash.field(domain.as_bytes());
        hash
    }

    fn field(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.update(&(bytes.len() as u64).to_le_bytes());
        self.0.update(bytes);
        self
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use quorate_machine::Counts;
    use quorate_types::{Index, LogTime, MemberName, Position, Revision, Term};

    use super::*;

    fn backup() -> BackupContents {
        BackupContents {
            format: 1,
            cluster: ClusterId(1),
            release: String::new(),
            members: Vec::new(),
            last: Position {
                term: Term(3),
                leader: NodeId(2),
                index: Index(9),
            },
            revision: Revision(4),
            log_time: LogTime(5),
            feature_level: 1,
            digest: 6,
            content_digest: 7,
            counts: Counts::default(),
            bytes: 8,
            crc: 9,
        }
    }

    fn replicas(names: &[&str]) -> Vec<MemberConfig> {
        let config = |name: &&str| MemberConfig {
            name: MemberName::new(*name).expect("a good name"),
            peer_address: format!("{name}:1"),
            liveness_address: format!("{name}:2"),
            client_address: format!("{name}:3"),
        };
        names.iter().map(config).collect()
    }

    #[test]
    fn derived_ids_do_not_change_between_releases() {
        // A repeated restore is recognized by its cluster id, also after an upgrade.
        let plan = plan(&backup(), &replicas(&["a", "b", "c"]), "", false);
        assert_eq!(plan.cluster.to_string(), "2f9449c094f52b536c45849e7535a7eb");
        assert_eq!(plan.members[&NodeId(2)].name.as_str(), "b");
    }

    #[test]
    fn any_different_input_gives_another_cluster() {
        let three = || replicas(&["a", "b", "c"]);
        let mut moved = three();
        moved[1].client_address = "x:3".to_owned();
        let changed = |change: fn(&mut BackupContents)| {
            let mut backup = backup();
            change(&mut backup);
            backup
        };
        let cases = [
            ("the base case", backup(), three(), ""),
            ("a token", backup(), three(), "t"),
            ("another address", backup(), moved, ""),
            ("another name", backup(), replicas(&["a", "b", "d"]), ""),
            ("fewer members", backup(), replicas(&["a"]), ""),
            (
                "another cluster",
                changed(|b| b.cluster = ClusterId(2)),
                three(),
                "",
            ),
            ("another state", changed(|b| b.digest = 7), three(), ""),
            ("another file", changed(|b| b.crc = 7), three(), ""),
        ];
        let clusters: BTreeSet<_> = cases
            .iter()
            .flat_map(|(_, backup, replicas, token)| {
                [false, true].map(|raises| plan(backup, replicas, token, raises).cluster)
            })
            .collect();
        assert_eq!(clusters.len(), 2 * cases.len());
    }
}
