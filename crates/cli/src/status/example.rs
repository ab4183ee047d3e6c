//! Example replica statuses for the tests of `quorate status`.

use quorate_client::v1::{self, MemberInfo, Role, StatusResponse};
use quorate_server::cluster_status::MemberStatus;

/// A replica that responds.
pub(super) fn replica(node_id: u64, role: Role, applied: u64, digest: u8) -> MemberStatus {
    let name = ["a", "b", "c", "d", "e"][node_id as usize - 1].to_owned();
    let leader = v1::LeaderHint {
        node_id: 2,
        address: "10.0.0.2:2379".to_owned(),
        term: 7,
    };
    let status = StatusResponse {
        topology: Some(v1::Topology {
            cluster_id: vec![0xab; 16],
            node_id,
            term: 7,
            leader: Some(leader),
            members: vec![],
        }),
        name: name.clone(),
        version: "0.1.0".to_owned(),
        role: role.into(),
        boot_count: 2,
        uptime_ms: 125_000,
        last_log_index: applied + 1,
        committed_index: applied,
        applied_index: applied,
        snapshot_index: 40,
        purged_index: 30,
        revision: 21,
        feature_level: 1,
        state_digest: vec![digest; 16],
        content_digest: vec![digest; 16],
        secrets: Vec::new(),
        collections: 3,
        partitions: 4,
        sessions: 5,
        watchers: 6,
        profile: "zone".to_owned(),
        heartbeat_ms: 50,
        election_timeout_ms: 500,
        flush_p50_us: 120,
        flush_p99_us: 1_130,
        peers: vec![v1::PeerStatus {
            node_id: 1,
            linked: true,
            round_trip_us: 90,
            matched_index: applied,
        }],
        last_leader_change: Some(v1::LeaderChange {
            term: 7,
            node_id: 2,
            reason: v1::LeaderChangeReason::Crash.into(),
            at_unix_ms: 1_795_244_622_123,
            took_us: 9_149,
            phases: vec![v1::Phase {
                name: "detected".to_owned(),
                monotonic_ns: 17,
            }],
        }),
        fault: String::new(),
        warnings: vec![],
    };
    MemberStatus {
        member: member(node_id, &name),
        answer: Ok(status),
    }
}

pub(super) fn unreachable_replica(node_id: u64, why: &str) -> MemberStatus {
    let name = ["a", "b", "c", "d", "e"][node_id as usize - 1];
    MemberStatus {
        member: member(node_id, name),
        answer: Err(why.to_owned()),
    }
}

fn member(node_id: u64, name: &str) -> MemberInfo {
    MemberInfo {
        node_id,
        name: name.to_owned(),
        client_address: format!("10.0.0.{node_id}:2379"),
        peer_address: format!("10.0.0.{node_id}:2380"),
        liveness_address: format!("10.0.0.{node_id}:2382"),
        voter: true,
    }
}
