//! Converts a replica's status and topology to `quorate.v1` messages, for the `Cluster` service and console.

use std::time::Duration;

use quorate_api::v1;
use quorate_replica::{ChangeReason, LeaderChange, Leadership, PeerStatus, Role, Status};
use quorate_types::{Index, Member, format_error_chain};

/// The part of a topology that changes rarely.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ClusterMembers {
    cluster_id: Vec<u8>,
    node_id: u64,
    members: Vec<v1::MemberInfo>,
}

impl ClusterMembers {
    /// Captures the cluster id, the node id and the members.
    pub fn from_status(status: &Status) -> Self {
        Self {
            cluster_id: status
                .cluster
                .map(|cluster| cluster.to_bytes().to_vec())
                .unwrap_or_default(),
            node_id: status.node.map_or(0, |node| node.0),
            members: members(status),
        }
    }

    /// Whether the replica had joined a cluster when this was captured.
    pub fn is_known(&self) -> bool {
        !self.cluster_id.is_empty() && !self.members.is_empty()
    }

    /// The full topology, with the leader and term from `leadership`.
    pub fn topology(&self, leadership: &Leadership) -> v1::Topology {
        let leader = leadership.leader.as_ref().map(|leader| v1::LeaderHint {
            node_id: leader.node.0,
            address: leader.client_address.clone(),
            term: leadership.term.0,
        });
        v1::Topology {
            cluster_id: self.cluster_id.clone(),
            node_id: self.node_id,
            term: leadership.term.0,
            leader,
            members: self.members.clone(),
        }
    }
}

/// All members, voters and learners.
pub fn members(status: &Status) -> Vec<v1::MemberInfo> {
    let members = status.members.iter();
    members
        .map(|(member, voter)| self::member(member, *voter))
        .collect()
}

fn member(member: &Member, voter: bool) -> v1::MemberInfo {
    v1::MemberInfo {
        node_id: member.node.0,
        name: member.name.to_string(),
        client_address: member.client_address.clone(),
        peer_address: member.peer_address.clone(),
        liveness_address: member.liveness_address.clone(),
        voter,
    }
}

/// Converts a replica's status.
pub fn status(status: &Status) -> v1::StatusResponse {
    let index = |index: Option<Index>| index.map_or(0, |index| index.0);
    v1::StatusResponse {
        topology: Some(ClusterMembers::from_status(status).topology(&status.leadership)),
        name: status.name.to_string(),
        version: status.version.clone(),
        role: role(status.role).into(),
        boot_count: status.boot_count,
        uptime_ms: millis(status.uptime),
        last_log_index: index(status.last_log),
        committed_index: index(status.committed),
        applied_index: index(status.applied),
        snapshot_index: index(status.snapshot),
        purged_index: index(status.purged),
        revision: status.revision.0,
        feature_level: status.feature_level,
        state_digest: status.digest.to_be_bytes().to_vec(),
        collections: clamp_u32(status.collections),
        partitions: clamp_u32(status.partitions),
        sessions: clamp_u32(status.sessions),
        watchers: clamp_u32(status.watchers),
        profile: status.profile.to_string(),
        heartbeat_ms: clamp_u32(status.timing.heartbeat.as_millis()),
        election_timeout_ms: clamp_u32(status.timing.election_min.as_millis()),
        flush_p50_us: micros(status.flush_p50),
        flush_p99_us: micros(status.flush_p99),
        peers: status.peers.iter().map(peer).collect(),
        last_leader_change: status.last_change.as_ref().map(leader_change),
        fault: status
            .fault
            .as_ref()
            .map(|fault| format_error_chain(&**fault))
            .unwrap_or_default(),
        warnings: status.warnings.clone(),
        content_digest: status.content_digest.to_be_bytes().to_vec(),
        secrets: status.secrets.clone(),
    }
}

fn role(role: Role) -> v1::Role {
    match role {
        Role::Leader => v1::Role::Leader,
        Role::Follower => v1::Role::Follower,
        Role::Candidate => v1::Role::Candidate,
        Role::Learner => v1::Role::Learner,
        Role::Forming => v1::Role::Forming,
        Role::Stopped => v1::Role::Stopped,
    }
}

fn peer(peer: &PeerStatus) -> v1::PeerStatus {
    v1::PeerStatus {
        node_id: peer.node.0,
        linked: peer.linked,
        round_trip_us: peer.round_trip.map_or(0, micros),
        matched_index: peer.matched.map_or(0, |index| index.0),
    }
}

pub(crate) fn leader_change(change: &LeaderChange) -> v1::LeaderChange {
    let reason = match change.reason {
        ChangeReason::Formation => v1::LeaderChangeReason::Formation,
        ChangeReason::Crash => v1::LeaderChangeReason::Crash,
        ChangeReason::Timeout => v1::LeaderChangeReason::Timeout,
        ChangeReason::Transfer => v1::LeaderChangeReason::Transfer,
    };
    let phase = |(step, monotonic_ns): &(quorate_replica::FailoverStep, u64)| v1::Phase {
        name: step.name().to_owned(),
        monotonic_ns: *monotonic_ns,
    };
    v1::LeaderChange {
        term: change.term.0,
        node_id: change.node.0,
        reason: reason.into(),
        at_unix_ms: change.at_unix_ms,
        took_us: micros(change.took),
        phases: change.steps.iter().map(phase).collect(),
    }
}

/// A duration in milliseconds, saturating.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

fn clamp_u32(count: impl TryInto<u32>) -> u32 {
    count.try_into().unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_replica::{FailoverStep, Fault, Leader, Profile};
    use quorate_types::{ClusterId, Incarnation, MemberName, NodeId, Revision, Term};

    use super::*;

    fn full_status() -> Status {
        let name = MemberName::new("b").expect("a name");
        let member = Member {
            node: NodeId(2),
            name: name.clone(),
            incarnation: Incarnation(5),
            peer_address: "b:2380".to_owned(),
            liveness_address: "b:2382".to_owned(),
            client_address: "b:2379".to_owned(),
        };
        let ms = Duration::from_millis;
        Status {
            name,
            version: "1.2.3".to_owned(),
            cluster: Some(ClusterId(0xc)),
            node: Some(NodeId(2)),
            role: Role::Leader,
            leadership: Leadership {
                term: Term(7),
                leader: Some(Leader {
                    node: NodeId(2),
                    client_address: "b:2379".to_owned(),
                }),
                is_me: true,
                serving: true,
            },
            members: vec![(member, true)],
            boot_count: 3,
            uptime: ms(4),
            last_log: Some(Index(15)),
            committed: Some(Index(14)),
            applied: Some(Index(13)),
            snapshot: None,
            purged: Some(Index(11)),
            revision: Revision(21),
            feature_level: 1,
            digest: u128::from_be_bytes([9; 16]),
            content_digest: u128::from_be_bytes([8; 16]),
            secrets: vec!["5ec2e701".to_owned()],
            collections: 31,
            partitions: 32,
            sessions: 33,
            watchers: 34,
            profile: Profile::Lan,
            timing: Profile::Lan.timing(),
            flush_p50: ms(1),
            flush_p99: ms(2),
            peers: vec![PeerStatus {
                node: NodeId(1),
                linked: true,
                round_trip: Some(ms(1)),
                matched: Some(Index(12)),
            }],
            last_change: Some(LeaderChange {
                term: Term(7),
                node: NodeId(2),
                reason: ChangeReason::Crash,
                at_unix_ms: 99,
                took: ms(5),
                steps: vec![(FailoverStep::Detected, 1), (FailoverStep::FirstCommit, 2)],
            }),
            fault: Some(Arc::new(Fault::Raft {
                why: "it broke".to_owned(),
            })),
            warnings: vec!["slow".to_owned()],
        }
    }

    #[test]
    fn status_keeps_every_field() {
        let got = status(&full_status());
        let leader = Some(v1::LeaderHint {
            node_id: 2,
            address: "b:2379".to_owned(),
            term: 7,
        });
        let topology = got.topology.clone().expect("a topology");
        assert_eq!((topology.node_id, topology.term, topology.leader), (2, 7, leader));
        assert_eq!(topology.cluster_id, ClusterId(0xc).to_bytes());
        assert_eq!(
            (topology.members[0].name.as_str(), topology.members[0].voter),
            ("b", true)
        );
        assert_eq!(
            (got.name.as_str(), got.version.as_str(), got.role()),
            ("b", "1.2.3", v1::Role::Leader)
        );
        assert_eq!((got.boot_count, got.uptime_ms), (3, 4));
        assert_eq!(
            [got.last_log_index, got.committed_index, got.applied_index],
            [15, 14, 13]
        );
        assert_eq!([got.snapshot_index, got.purged_index, got.revision], [0, 11, 21]);
        assert_eq!((got.feature_level, got.state_digest), (1, vec![9; 16]));
        assert_eq!(got.content_digest, [8; 16]);
        assert_eq!(got.secrets, ["5ec2e701"]);
        assert_eq!(
            [got.collections, got.partitions, got.sessions, got.watchers],
            [31, 32, 33, 34]
        );
        assert_eq!(
            (got.profile.as_str(), got.heartbeat_ms, got.election_timeout_ms),
            ("lan", 20, 80)
        );
        assert_eq!((got.flush_p50_us, got.flush_p99_us), (1_000, 2_000));
        let peer = v1::PeerStatus {
            node_id: 1,
            linked: true,
            round_trip_us: 1_000,
            matched_index: 12,
        };
        assert_eq!(got.peers, [peer]);
        let change = got.last_leader_change.expect("a change");
        assert_eq!(
            (change.reason(), change.took_us, change.at_unix_ms),
            (v1::LeaderChangeReason::Crash, 5_000, 99)
        );
        let steps: Vec<(&str, u64)> = change
            .phases
            .iter()
            .map(|p| (p.name.as_str(), p.monotonic_ns))
            .collect();
        assert_eq!(steps, [("detected", 1), ("first_commit", 2)]);
        assert_eq!(
            (got.fault.as_str(), got.warnings),
            ("Raft stopped: it broke", vec!["slow".to_owned()])
        );
    }

    #[test]
    fn bootstrapping_replica_has_an_empty_topology() {
        let forming = Status {
            cluster: None,
            node: None,
            members: vec![],
            leadership: Leadership::default(),
            ..full_status()
        };
        let topology = ClusterMembers::from_status(&forming).topology(&forming.leadership);
        assert_eq!(topology, v1::Topology::default());
    }

    #[test]
    fn membership_is_known_when_it_has_a_cluster_and_members() {
        type Change = fn(&mut Status);
        let cases: &[(&str, Change, bool)] = &[
            ("complete", |_| {}, true),
            ("no cluster yet", |status| status.cluster = None, false),
            ("no members yet", |status| status.members.clear(), false),
        ];
        for (name, change, want) in cases {
            let mut status = full_status();
            change(&mut status);
            assert_eq!(ClusterMembers::from_status(&status).is_known(), *want, "{name}");
        }
        assert!(!ClusterMembers::default().is_known());
    }
}
