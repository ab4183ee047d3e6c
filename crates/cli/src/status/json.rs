//! The JSON output of `quorate status`. Fields are never removed within a major version.

use quorate_client::v1;
use quorate_server::cluster_status::{ClusterStatus, Digests, MemberStatus};
use serde::Serialize;

use crate::leader_priorities::LeaderPriorities;
use crate::output::enum_name;
use crate::output::json_view::json_view;

#[derive(Debug, Serialize)]
pub(super) struct ClusterView {
    cluster_id: String,
    /// `null` if no leader responds.
    leader: Option<LeaderView>,
    /// Whether the state digests are `equal` or `different`; `unknown` if no two replicas are at one index.
    digests: &'static str,
    last_leader_change: Option<ChangeView>,
    replicas: Vec<ReplicaWithPriority>,
}

#[derive(Debug, Serialize)]
struct ReplicaWithPriority {
    #[serde(flatten)]
    replica: ReplicaView,
    /// `null` if no responding replica knows it.
    leader_priority: Option<i32>,
}

#[derive(Debug, Serialize)]
struct LeaderView {
    node_id: u64,
    name: String,
    client_address: String,
    term: u64,
    /// A leader without a majority can commit nothing, and may not have noticed yet.
    has_majority: bool,
}

json_view! {
    struct ChangeView from change: v1::LeaderChange {
        term: u64,
        node_id: u64,
        reason: String = enum_name::change_reason(change.reason),
        at_unix_ms: u64,
        took_us: u64,
        phases: Vec<PhaseView> = change.phases.iter().map(PhaseView::of).collect(),
    }

    struct PhaseView from phase: v1::Phase {
        name: String,
        monotonic_ns: u64,
    }

    struct ReplicaView from replica: MemberStatus {
        node_id: u64 = replica.member.node_id,
        name: String = replica.member.name.clone(),
        client_address: String = replica.member.client_address.clone(),
        peer_address: String = replica.member.peer_address.clone(),
        liveness_address: String = replica.member.liveness_address.clone(),
        voter: bool = replica.member.voter,
        /// `null` if the replica did not respond.
        status: Option<StatusView> = replica.status().map(StatusView::of),
        /// Why the replica did not respond, or `null`.
        unreachable: Option<String> = replica.answer.as_ref().err().cloned(),
    }

    struct StatusView from status: v1::StatusResponse {
        role: String = enum_name::raft_role(status.role),
        term: u64 = status.topology.as_ref().map_or(0, |topology| topology.term),
        version: String,
        boot_count: u64,
        uptime_ms: u64,
        last_log_index: u64,
        committed_index: u64,
        applied_index: u64,
        snapshot_index: u64,
        purged_index: u64,
        revision: u64,
        feature_level: u32,
        state_digest: String = base16ct::lower::encode_string(&status.state_digest),
        content_digest: String = base16ct::lower::encode_string(&status.content_digest),
        collections: u32,
        partitions: u32,
        sessions: u32,
        watchers: u32,
        profile: String,
        heartbeat_ms: u32,
        election_timeout_ms: u32,
        flush_p50_us: u64,
        flush_p99_us: u64,
        peers: Vec<PeerView> = status.peers.iter().map(PeerView::of).collect(),
        last_leader_change: Option<ChangeView> = status.last_leader_change.as_ref().map(ChangeView::of),
        /// The fatal error that stopped the replica, or empty.
        fault: String,
        warnings: Vec<String>,
        /// The ids of the secrets that it accepts. The first signs.
        secrets: Vec<String>,
    }

    struct PeerView from peer: v1::PeerStatus {
        node_id: u64,
        /// Whether the replica has a liveness link to this peer.
        linked: bool,
        round_trip_us: u64,
        matched_index: u64,
    }
}

impl ClusterView {
    pub(super) fn of(cluster: &ClusterStatus, priorities: &LeaderPriorities) -> Self {
        let leader = cluster.claimed_leader().map(|leading| LeaderView {
            node_id: leading.member.node_id,
            name: leading.member.name.clone(),
            client_address: leading.member.client_address.clone(),
            term: leading.term(),
            has_majority: cluster.leader_with_majority().is_some(),
        });
        let replicas = cluster.replicas.iter().map(|replica| ReplicaWithPriority {
            replica: ReplicaView::of(replica),
            leader_priority: priorities.get(&replica.member.node_id).copied(),
        });
        Self {
            cluster_id: cluster.cluster_id(),
            leader,
            digests: match cluster.digests() {
                Digests::Equal { .. } => "equal",
                Digests::Different { .. } => "different",
                Digests::Unknown => "unknown",
            },
            last_leader_change: cluster.last_change().map(ChangeView::of),
            replicas: replicas.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_client::v1::Role;

    use super::super::example::{replica, unreachable_replica};
    use super::*;
    use crate::output::json_line;

    #[test]
    fn the_json_is_stable() {
        let cluster = ClusterStatus {
            replicas: vec![
                unreachable_replica(1, "refused\u{9b}"),
                replica(2, Role::Leader, 57, 0x0c),
            ],
        };
        let change = concat!(
            r#"{"term":7,"node_id":2,"reason":"crash","at_unix_ms":1795244622123,"took_us":9149,"#,
            r#""phases":[{"name":"detected","monotonic_ns":17}]}"#
        );
        let want = format!(
            concat!(
                r#"{{"cluster_id":"abababababababababababababababab","#,
                r#""leader":{{"node_id":2,"name":"b","client_address":"10.0.0.2:2379","term":7,"has_majority":true}},"#,
                r#""digests":"unknown","last_leader_change":{change},"replicas":["#,
                r#"{{"node_id":1,"name":"a","client_address":"10.0.0.1:2379","peer_address":"10.0.0.1:2380","#,
                r#""liveness_address":"10.0.0.1:2382","voter":true,"status":null,"unreachable":"refused\u009b","#,
                r#""leader_priority":null}},"#,
                r#"{{"node_id":2,"name":"b","client_address":"10.0.0.2:2379","peer_address":"10.0.0.2:2380","#,
                r#""liveness_address":"10.0.0.2:2382","voter":true,"status":{{"role":"leader","term":7,"#,
                r#""version":"0.1.0","boot_count":2,"uptime_ms":125000,"last_log_index":58,"committed_index":57,"#,
                r#""applied_index":57,"snapshot_index":40,"purged_index":30,"revision":21,"feature_level":1,"#,
                r#""state_digest":"0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c","#,
                r#""content_digest":"0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c","collections":3,"partitions":4,"sessions":5,"#,
                r#""watchers":6,"profile":"zone","heartbeat_ms":50,"election_timeout_ms":500,"flush_p50_us":120,"#,
                r#""flush_p99_us":1130,"peers":[{{"node_id":1,"linked":true,"round_trip_us":90,"matched_index":57}}],"#,
                r#""last_leader_change":{change},"fault":"","warnings":[],"secrets":[]}},"unreachable":null,"leader_priority":-1}}]}}"#,
                "\n"
            ),
            change = change
        );
        assert_eq!(
            json_line(&ClusterView::of(&cluster, &[(2, -1)].into())).unwrap(),
            want
        );
    }
}
