//! Combines the statuses of all replicas into a cluster status, for `quorate status` and the console.
//!
//! An invalid status from a replica affects only what is displayed for that replica.

use std::collections::BTreeMap;

use quorate_api::v1::{self, LeaderChange, MemberInfo, Role, StatusResponse};
use quorate_types::ClusterId;

/// A member, and its status.
#[derive(Debug)]
pub struct MemberStatus {
    /// The member's entry in the member list.
    pub member: MemberInfo,
    /// The member's status, or the reason that it is missing.
    pub answer: Result<StatusResponse, String>,
}

/// The statuses of all members. Each member is one replica.
#[derive(Debug)]
pub struct ClusterStatus {
    /// Sorted by node id.
    pub replicas: Vec<MemberStatus>,
}

/// Whether replicas that applied the same entries have the same state.
#[derive(Debug, PartialEq, Eq)]
pub enum Digests {
    /// All comparable digests match. Holds the highest index that at least two replicas report.
    Equal {
        /// The log index.
        index: u64,
        /// The names of the replicas at that index.
        replicas: Vec<String>,
    },
    /// The digests at this index differ.
    Different {
        /// The log index.
        index: u64,
        /// The names of the replicas at that index.
        replicas: Vec<String>,
    },
    /// No two replicas reported the same index.
    Unknown,
}

impl MemberStatus {
    /// The member's name, or its node id if it has no name.
    pub fn name(&self) -> String {
        if self.member.name.is_empty() {
            format!("node {}", self.member.node_id)
        } else {
            self.member.name.clone()
        }
    }

    /// The member's status, if it responded.
    pub fn status(&self) -> Option<&StatusResponse> {
        self.answer.as_ref().ok()
    }

    /// The member's current term, or 0 if it did not respond.
    pub fn term(&self) -> u64 {
        let topology = self.status().and_then(|status| status.topology.as_ref());
        topology.map_or(0, |topology| topology.term)
    }
}

impl ClusterStatus {
    /// The replica that reports itself as leader. If several do, returns the one with the highest term.
    pub fn claimed_leader(&self) -> Option<&MemberStatus> {
        let is_leader = |replica: &&MemberStatus| {
            replica
                .status()
                .is_some_and(|status| status.role() == Role::Leader)
        };
        self.replicas
            .iter()
            .filter(is_leader)
            .max_by_key(|replica| replica.term())
    }

    /// The leader, if a majority of the voters supports it. A leader that has lost its majority cannot make
    /// progress, and may not have noticed yet.
    pub fn leader_with_majority(&self) -> Option<&MemberStatus> {
        let leader = self.claimed_leader()?;
        (self.supporter_count(leader) >= self.majority()).then_some(leader)
    }

    /// Counts the leader itself, the voters with a liveness link to it (`linked`), and the
    /// voters that report it as their leader.
    fn supporter_count(&self, leader: &MemberStatus) -> usize {
        let peers = leader.status().map_or(&[][..], |status| &status.peers);
        let linked = |node_id| peers.iter().any(|peer| peer.node_id == node_id && peer.linked);
        let agrees = |replica: &MemberStatus| {
            let topology = replica.status().and_then(|status| status.topology.as_ref());
            let hint = topology.and_then(|topology| topology.leader.as_ref());
            hint.is_some_and(|hint| hint.node_id == leader.member.node_id && hint.term == leader.term())
        };
        let voters = self.voters().filter(|voter| {
            let node_id = voter.member.node_id;
            node_id == leader.member.node_id || linked(node_id) || agrees(voter)
        });
        voters.count()
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &MemberStatus> {
        self.replicas.iter().filter(|replica| replica.member.voter)
    }

    pub(crate) fn majority(&self) -> usize {
        self.voters().count() / 2 + 1
    }

    /// The voters that respond and have not been stopped by a fault.
    pub(crate) fn working_voters(&self) -> usize {
        let is_working = |voter: &&MemberStatus| {
            voter
                .status()
                .is_some_and(|status| status.role() != Role::Stopped)
        };
        self.voters().filter(is_working).count()
    }

    /// Of the leaders that the responding replicas report, the one with the highest term.
    pub fn reported_leader(&self) -> Option<&v1::LeaderHint> {
        let topologies = self.statuses().filter_map(|status| status.topology.as_ref());
        let hints = topologies.filter_map(|topology| topology.leader.as_ref());
        hints.max_by_key(|hint| hint.term)
    }

    /// The cluster's id, in hexadecimal digits.
    pub fn cluster_id(&self) -> String {
        let mut ids = self.statuses().filter_map(|status| status.topology.as_ref());
        let id = ids.find_map(|topology| ClusterId::from_bytes(&topology.cluster_id));
        id.map(|id| id.to_string()).unwrap_or_default()
    }

    /// The display name of a node.
    pub fn name_of(&self, node_id: u64) -> String {
        let found = self
            .replicas
            .iter()
            .find(|replica| replica.member.node_id == node_id);
        found.map_or_else(|| format!("node {node_id}"), MemberStatus::name)
    }

    /// The last leader change: the leader's own record, which has the timings of the election's phases, or
    /// else the newest record of any replica.
    pub fn last_change(&self) -> Option<&LeaderChange> {
        let leader = self.claimed_leader().and_then(MemberStatus::status);
        let own = leader.and_then(|status| status.last_leader_change.as_ref());
        own.or_else(|| {
            let changes = self
                .statuses()
                .filter_map(|status| status.last_leader_change.as_ref());
            changes.max_by_key(|change| change.term)
        })
    }

    /// Compares the digests of replicas that report the same applied index.
    pub fn digests(&self) -> Digests {
        let mut by_index: BTreeMap<u64, Vec<(String, &[u8])>> = BTreeMap::new();
        for replica in &self.replicas {
            if let Some(status) = replica.status().filter(|status| !status.state_digest.is_empty()) {
                let digest = status.state_digest.as_slice();
                by_index
                    .entry(status.applied_index)
                    .or_default()
                    .push((replica.name(), digest));
            }
        }
        let mut result = Digests::Unknown;
        for (index, reported) in by_index.into_iter().filter(|(_, reported)| reported.len() > 1) {
            let all_equal = reported
                .iter()
                .all(|(_, digest)| Some(*digest) == reported.first().map(|first| first.1));
            let replicas = reported.into_iter().map(|(name, _)| name).collect();
            if !all_equal {
                return Digests::Different { index, replicas };
            }
            result = Digests::Equal { index, replicas };
        }
        result
    }

    /// Explains why there is no leader, as far as the statuses show, and what to do.
    pub fn why_leaderless(&self) -> String {
        let working = self.working_voters();
        let (voters, needed) = (self.voters().count(), self.majority());
        let count = format!("{working} of {voters} voters are responding");
        if let Some(leader) = self.claimed_leader() {
            return format!(
                "no leader with a majority: {} is the leader, but it has only {} of {voters} voters and \
                 needs {needed}; start the others",
                leader.name(),
                self.supporter_count(leader)
            );
        }
        match self.reported_leader() {
            _ if working < needed => {
                format!("no leader: {count}, and {needed} are needed to elect one; start the others")
            }
            Some(hint) => format!(
                "no leader is responding: {count} and report {} as the leader, but it does not confirm \
                 that; try again shortly",
                self.name_of(hint.node_id)
            ),
            None => format!("no leader: {count}, and an election is in progress; try again shortly"),
        }
    }

    fn statuses(&self) -> impl Iterator<Item = &StatusResponse> {
        self.replicas.iter().filter_map(MemberStatus::status)
    }
}

/// Statuses for tests. Node 2 is the leader.
#[cfg(test)]
pub(crate) mod example {
    use super::*;

    pub(crate) fn member(node_id: u64) -> MemberInfo {
        MemberInfo {
            node_id,
            name: ["a", "b", "c", "d", "e"][node_id as usize - 1].to_owned(),
            client_address: format!("10.0.0.{node_id}:2379"),
            peer_address: format!("10.0.0.{node_id}:2380"),
            liveness_address: format!("10.0.0.{node_id}:2382"),
            voter: true,
        }
    }

    pub(crate) fn status(node_id: u64, role: Role, applied: u64, digest: u8) -> StatusResponse {
        let leader = v1::LeaderHint {
            node_id: 2,
            term: 7,
            ..Default::default()
        };
        StatusResponse {
            topology: Some(v1::Topology {
                node_id,
                term: 7,
                leader: Some(leader),
                ..Default::default()
            }),
            version: "0.2.0".to_owned(),
            role: role.into(),
            committed_index: applied,
            applied_index: applied,
            state_digest: vec![digest; 16],
            peers: vec![v1::PeerStatus {
                node_id: 1,
                linked: true,
                ..Default::default()
            }],
            last_leader_change: Some(LeaderChange {
                term: 7,
                took_us: 9_149,
                ..Default::default()
            }),
            ..Default::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::example::{member, status};
    use super::*;

    fn replica(node_id: u64, role: Role, applied: u64, digest: u8) -> MemberStatus {
        MemberStatus {
            member: member(node_id),
            answer: Ok(status(node_id, role, applied, digest)),
        }
    }

    fn unreachable_member(node_id: u64, reason: &str) -> MemberStatus {
        MemberStatus {
            member: member(node_id),
            answer: Err(reason.to_owned()),
        }
    }

    fn cluster(replicas: Vec<MemberStatus>) -> ClusterStatus {
        ClusterStatus { replicas }
    }

    #[test]
    fn leader_is_the_self_reported_leader_with_the_highest_term() {
        let mut deposed = replica(1, Role::Leader, 9, 1);
        if let Ok(status) = &mut deposed.answer {
            status.topology.as_mut().unwrap().term = 6;
        }
        let two_leaders = cluster(vec![
            deposed,
            replica(2, Role::Leader, 9, 1),
            unreachable_member(3, ""),
        ]);
        assert_eq!(
            two_leaders.claimed_leader().map(MemberStatus::name).as_deref(),
            Some("b")
        );
        let no_leader = cluster(vec![
            replica(1, Role::Follower, 9, 1),
            unreachable_member(2, "refused"),
        ]);
        assert!(no_leader.claimed_leader().is_none());
        assert_eq!(no_leader.reported_leader().map(|hint| hint.node_id), Some(2));
        assert_eq!(no_leader.name_of(2), "b");
        assert_eq!(no_leader.name_of(9), "node 9");
    }

    #[test]
    fn leader_needs_a_majority() {
        let leader = |linked| {
            let mut leader = replica(2, Role::Leader, 9, 1);
            if let Ok(status) = &mut leader.answer {
                status.peers[0].linked = linked;
            }
            leader
        };
        let stale_follower = || {
            let mut follower = replica(1, Role::Follower, 9, 1);
            if let Ok(status) = &mut follower.answer {
                status.topology.as_mut().unwrap().leader.as_mut().unwrap().term = 6;
            }
            follower
        };
        let cases = [
            (
                "the leader is connected to one follower",
                vec![unreachable_member(1, ""), leader(true), unreachable_member(3, "")],
                true,
            ),
            (
                "one follower reports the leader",
                vec![
                    replica(1, Role::Follower, 9, 1),
                    leader(false),
                    unreachable_member(3, ""),
                ],
                true,
            ),
            (
                "the follower reports an older term",
                vec![stale_follower(), leader(false), unreachable_member(3, "")],
                false,
            ),
            (
                "the leader is alone among three voters",
                vec![
                    unreachable_member(1, ""),
                    leader(false),
                    unreachable_member(3, ""),
                ],
                false,
            ),
            ("single voter", vec![leader(false)], true),
        ];
        for (name, replicas, want) in cases {
            assert_eq!(cluster(replicas).leader_with_majority().is_some(), want, "{name}");
        }
    }

    #[test]
    fn digests_are_compared_at_equal_indexes_only() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let follower = |node_id, applied, digest| replica(node_id, Role::Follower, applied, digest);
        let cases = [
            ("no responses", vec![unreachable_member(1, "")], Digests::Unknown),
            (
                "all at different indexes",
                vec![follower(1, 8, 1), follower(2, 9, 2), follower(3, 10, 3)],
                Digests::Unknown,
            ),
            (
                "two of three replicas are at the same index",
                vec![follower(1, 9, 1), follower(2, 9, 1), follower(3, 8, 3)],
                Digests::Equal {
                    index: 9,
                    replicas: names(&["a", "b"]),
                },
            ),
            (
                "different at a lower index",
                vec![
                    follower(1, 8, 1),
                    follower(2, 8, 2),
                    follower(3, 9, 3),
                    follower(4, 9, 3),
                ],
                Digests::Different {
                    index: 8,
                    replicas: names(&["a", "b"]),
                },
            ),
        ];
        for (name, replicas, want) in cases {
            assert_eq!(cluster(replicas).digests(), want, "{name}");
        }
    }

    #[test]
    fn missing_leader_is_explained() {
        let stopped = replica(2, Role::Stopped, 9, 1);
        let mut alone = replica(2, Role::Leader, 9, 1);
        if let Ok(status) = &mut alone.answer {
            status.peers.clear();
        }
        let mut candidate = replica(1, Role::Candidate, 9, 1);
        if let Ok(status) = &mut candidate.answer {
            status.topology.as_mut().unwrap().leader = None;
        }
        let cases = [
            (
                cluster(vec![
                    replica(1, Role::Follower, 9, 1),
                    stopped,
                    unreachable_member(3, ""),
                ]),
                "no leader: 1 of 3 voters are responding, and 2 are needed to elect one; start the others",
            ),
            (
                cluster(vec![
                    replica(1, Role::Follower, 9, 1),
                    unreachable_member(2, ""),
                    replica(3, Role::Follower, 9, 1),
                ]),
                "no leader is responding: 2 of 3 voters are responding and report b as the leader, but \
                 it does not confirm that; try again shortly",
            ),
            (
                cluster(vec![unreachable_member(1, ""), alone, unreachable_member(3, "")]),
                "no leader with a majority: b is the leader, but it has only 1 of 3 voters and needs 2; \
                 start the others",
            ),
            (
                cluster(vec![candidate]),
                "no leader: 1 of 1 voters are responding, and an election is in progress; try again \
                 shortly",
            ),
        ];
        for (cluster, want) in cases {
            assert_eq!(cluster.why_leaderless(), want);
        }
    }

    #[test]
    fn last_change_prefers_the_leaders_own_record() {
        let mut other = replica(1, Role::Follower, 9, 1);
        if let Ok(status) = &mut other.answer {
            status.last_leader_change.as_mut().unwrap().took_us = 1;
        }
        let mut combined = cluster(vec![other, replica(2, Role::Leader, 9, 1)]);
        assert_eq!(combined.last_change().map(|change| change.took_us), Some(9_149));
        combined.replicas.pop();
        assert_eq!(combined.last_change().map(|change| change.took_us), Some(1));
        combined.replicas.clear();
        assert!(combined.last_change().is_none());
        assert_eq!(combined.cluster_id(), "");
    }
}
