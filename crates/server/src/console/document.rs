//! Builds the JSON document with the cluster status that the web console displays. Unknown values are null.

use quorate_api::v1;
use quorate_machine::StateImage;
use quorate_replica::ReportError;
use serde_json::{Value, json};

use super::collect::ClusterReports;
use super::history::Sample;
use super::link::console_url;
use super::pools::Pools;
use super::{elected_roles, warnings, workers};
use crate::cluster_status::{ClusterStatus, MemberStatus};

/// `image` is this replica's state, or `None` before the replica has joined and after a fatal error.
pub(super) fn build(
    collected: &ClusterReports,
    image: Option<StateImage>,
    now_ms: u64,
    hides_names: bool,
) -> Value {
    let (cluster, image) = (&collected.cluster, image.as_ref());
    let leader = cluster.leader_with_majority();
    let leaders_report = leader.and_then(|leader| collected.report(leader));
    let disconnected = leaders_report.map(|report| report.disconnected_sessions.as_slice());
    let alarms = image.map(StateImage::kv_alarms).unwrap_or_default();
    let pools = image.map(Pools::of);
    let warnings = warnings::find(collected, &alarms, image.zip(pools.as_ref()), now_ms);
    let members = cluster.replicas.iter();
    let members: Vec<Value> = members
        .map(|replica| member(collected, replica, now_ms))
        .collect();
    json!({
        "now_unix_ms": now_ms,
        "served_by": collected.local_node,
        "cluster_id": cluster.cluster_id(),
        "leader": leader.map(|leader| leader.member.node_id),
        "term": cluster.replicas.iter().map(MemberStatus::term).max(),
        "voters": cluster.voters().count(),
        "working_voters": cluster.working_voters(),
        "majority": cluster.majority(),
        "names_hidden": hides_names,
        "warnings": warnings.iter().map(warnings::Warning::json).collect::<Vec<_>>(),
        "members": members,
        "leader_changes": leader_changes(cluster, &collected.leader_changes),
        "data": image.map(data),
        "workers": image.map(|image| workers::table(image, disconnected, hides_names)),
        "pools": pools.map(|pools| pools.table(hides_names)),
        "disconnected_sessions": disconnected,
        "roles": image.map(|image| elected_roles::table(image, hides_names)),
    })
}

fn data(image: &StateImage) -> Value {
    let counts = image.counts();
    json!({
        "keys": image.kv_key_count(),
        "leases": image.kv_leases().count(),
        "revision": image.kv_revision().0,
        "compacted_revision": image.kv_compacted().0,
        "collections": counts.collections,
        "partitions": counts.partitions,
        "feature_level": image.feature_level(),
    })
}

fn member(collected: &ClusterReports, replica: &MemberStatus, now_ms: u64) -> Value {
    let node = replica.member.node_id;
    let contact = match collected.reports.get(&node) {
        Some(Ok(_)) => "reported",
        Some(Err(ReportError::Busy)) => "busy",
        Some(Err(ReportError::Unreachable(_))) | None => "unreachable",
    };
    // A peer is `linked` while the member has a liveness (crash detection) connection to it.
    let link = |peer: &v1::PeerStatus| {
        let round_trip_us = Some(peer.round_trip_us).filter(|us| peer.linked && *us > 0);
        json!({ "node_id": peer.node_id, "linked": peer.linked, "round_trip_us": round_trip_us })
    };
    let report = collected.report(replica).map(|report| {
        json!({
            "not_ready_because": report.not_ready_because,
            "console_url": console_url(&report.console_listener, &replica.member.client_address),
            "version": report.status.version,
            "uptime_ms": report.status.uptime_ms,
            "applied_index": report.status.applied_index,
            "kv_bytes": report.kv_bytes,
            "kv_quota_bytes": report.kv_quota_bytes,
            "links": report.status.peers.iter().map(link).collect::<Vec<_>>(),
        })
    });
    let samples = collected.samples.get(&node).into_iter().flatten();
    json!({
        "node_id": node,
        "name": replica.name(),
        "voter": replica.member.voter,
        "client_address": replica.member.client_address,
        "contact": contact,
        "role": replica.status().map(|status| short_enum_name(status.role().as_str_name())),
        "lag": lag(collected, replica),
        "report": report,
        "samples": samples.map(|point| sample(point, now_ms)).collect::<Vec<_>>(),
    })
}

/// The number of committed entries that the member has not received or not applied.
fn lag(collected: &ClusterReports, replica: &MemberStatus) -> Option<u64> {
    let member_status = collected.report(replica).map(|report| &report.status);
    let unapplied = member_status.map_or(0, |own| own.committed_index.saturating_sub(own.applied_index));
    // Prefer the leader's view, because it reads both indexes at the same instant. The skew between two
    // separate reports exceeds the lag of a healthy follower.
    let leader_lag = collected.cluster.claimed_leader().and_then(|leader| {
        let status = &collected.report(leader)?.status;
        if leader.member.node_id == replica.member.node_id {
            return Some(0);
        }
        let peer = status
            .peers
            .iter()
            .find(|peer| peer.node_id == replica.member.node_id)?;
        (peer.matched_index > 0).then(|| status.committed_index.saturating_sub(peer.matched_index))
    });
    let reported_lag = || {
        let reports = collected.reports.values().flatten();
        let committed = reports.map(|report| report.status.committed_index).max()?;
        Some(committed.saturating_sub(member_status?.applied_index))
    };
    leader_lag.or_else(reported_lag).map(|lag| lag.max(unapplied))
}

/// Encodes a sample as an array, to save space. `assets/charts.js` names the columns.
fn sample(sample: &Sample, now_ms: u64) -> Value {
    let rounded = |rate: f32| (f64::from(rate) * 10.0).round() / 10.0;
    json!([
        now_ms.saturating_sub(sample.age_ms),
        rounded(sample.requests_per_s),
        sample.writes_per_s.map(rounded),
        sample.latency_p50_us,
        sample.latency_p99_us,
        sample.fsync_p50_us,
        sample.fsync_p99_us,
    ])
}

/// Lists the changes, newest first. Each duration is labelled with the election step that ends it.
fn leader_changes(cluster: &ClusterStatus, changes: &[v1::LeaderChange]) -> Vec<Value> {
    let change = |(index, change): (usize, &v1::LeaderChange)| {
        let phases = change.phases.windows(2).map(|pair| {
            let took_us = pair[1].monotonic_ns.saturating_sub(pair[0].monotonic_ns) / 1_000;
            json!({ "until": pair[1].name, "took_us": took_us })
        });
        let previous = changes[..index].last();
        json!({
            "term": change.term,
            "leader": cluster.name_of(change.node_id),
            "previous": previous.map(|previous| cluster.name_of(previous.node_id)),
            "reason": short_enum_name(change.reason().as_str_name()),
            "at_unix_ms": change.at_unix_ms,
            "took_us": change.took_us,
            "phases": phases.collect::<Vec<_>>(),
        })
    };
    changes.iter().enumerate().rev().map(change).collect()
}

/// Shortens a protobuf enum name: `ROLE_LEADER` becomes `leader`.
fn short_enum_name(enum_value: &str) -> String {
    enum_value
        .rsplit('_')
        .next()
        .unwrap_or_default()
        .to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::super::collect::example::{Reports, cluster_with, report_of};
    use super::*;

    fn document(change: impl FnOnce(&mut Reports)) -> Value {
        build(&cluster_with(change), None, 1_000, false)
    }

    fn column(document: &Value, name: &str) -> Value {
        let members = document["members"].as_array().unwrap();
        members.iter().map(|member| member[name].clone()).collect()
    }

    #[test]
    fn members_without_reports_keep_their_roles() {
        let document = document(|reports| {
            reports.insert(2, Err(ReportError::Busy));
            reports.insert(3, Err(ReportError::Busy));
        });
        assert_eq!(
            (&document["leader"], &document["working_voters"]),
            (&json!(2), &json!(3))
        );
        assert_eq!(column(&document, "contact"), json!(["reported", "busy", "busy"]));
        assert_eq!(
            column(&document, "role"),
            json!(["follower", "leader", "follower"])
        );
        assert_eq!(column(&document, "lag"), json!([0, null, null]));
    }

    #[test]
    fn the_leader_knows_the_lag_of_an_unreachable_member() {
        let document = document(|reports| {
            reports.insert(3, Err(ReportError::Unreachable("no".to_owned())));
            report_of(reports, 2).status.peers[1].matched_index = 2;
            report_of(reports, 1).status.applied_index = 6;
        });
        assert_eq!(column(&document, "lag"), json!([3, 0, 7]));
        assert_eq!(column(&document, "role"), json!(["follower", "leader", null]));
    }

    #[test]
    fn a_leader_change_has_its_previous_leader_and_the_durations_of_its_phases() {
        let step = |name: &str, monotonic_ns| v1::Phase {
            name: name.to_owned(),
            monotonic_ns,
        };
        let change = |term, node_id, phases| v1::LeaderChange {
            term,
            node_id,
            reason: v1::LeaderChangeReason::Crash.into(),
            phases,
            ..Default::default()
        };
        let steps = vec![
            step("candidate", 5_000),
            step("elected", 7_000),
            step("first_commit", 12_000),
        ];
        let changes = [change(1, 9, vec![]), change(2, 2, steps)];
        let rows = leader_changes(&cluster_with(|_| ()).cluster, &changes);
        let want = json!({
            "term": 2, "leader": "b", "previous": "node 9", "reason": "crash", "at_unix_ms": 0, "took_us": 0,
            "phases": [{ "until": "elected", "took_us": 2 }, { "until": "first_commit", "took_us": 5 }],
        });
        assert_eq!((&rows[0], &rows[1]["previous"]), (&want, &Value::Null));
    }
}
