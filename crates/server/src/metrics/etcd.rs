//! The metrics that etcd's alerts and dashboard use, under etcd's names, where Quorate has a true equivalent.

use quorate_replica::{Replica, Role, Status};
use quorate_types::{Histogram, NodeId};

use super::family::{Family, Value};

type Constructor = fn(&'static str, &'static str, f64) -> Family;

/// The type, etcd's name, the help text, and the Quorate series whose sum is the value.
#[rustfmt::skip]
const ALIASES: &[(Constructor, &str, &str, &[&str])] = &[
    (Family::gauge, "etcd_server_has_leader", "Same as quorate_has_leader", &["quorate_has_leader"]),
    (Family::gauge, "etcd_server_is_leader", "Same as quorate_is_leader", &["quorate_is_leader"]),
    (Family::counter, "etcd_server_leader_changes_seen", "Sum of quorate_leader_changes_total", &["quorate_leader_changes_total"]),
    (Family::gauge, "etcd_server_proposals_committed_total", "Same as quorate_log_committed_index", &["quorate_log_committed_index"]),
    (Family::gauge, "etcd_server_proposals_applied_total", "Same as quorate_log_applied_index", &["quorate_log_applied_index"]),
    (
        Family::counter, "etcd_server_proposals_failed", "Proposals that were not executed or whose outcome is unknown",
        &["quorate_proposals_total{result=\"not_executed\"}", "quorate_proposals_total{result=\"outcome_unknown\"}"],
    ),
    (Family::gauge, "etcd_server_quota_backend_bytes", "Same as quorate_kv_quota_bytes", &["quorate_kv_quota_bytes"]),
    (Family::gauge, "etcd_mvcc_db_total_size_in_bytes", "Same as quorate_kv_bytes", &["quorate_kv_bytes"]),
    (Family::gauge, "etcd_mvcc_db_total_size_in_use_in_bytes", "Same as quorate_kv_bytes", &["quorate_kv_bytes"]),
    (Family::counter, "etcd_mvcc_put", "Same as quorate_kv_puts_total", &["quorate_kv_puts_total"]),
    (Family::counter, "etcd_mvcc_delete", "Same as quorate_kv_deletes_total", &["quorate_kv_deletes_total"]),
    (Family::counter, "etcd_server_slow_apply", "Same as quorate_slow_applies_total", &["quorate_slow_applies_total"]),
    (Family::gauge, "etcd_debugging_mvcc_watcher_total", "Same as quorate_kv_watches", &["quorate_kv_watches"]),
    (Family::gauge, "etcd_debugging_mvcc_keys_total", "Same as quorate_kv_keys", &["quorate_kv_keys"]),
    (Family::gauge, "etcd_debugging_mvcc_current_revision", "Same as quorate_kv_revision", &["quorate_kv_revision"]),
    (Family::gauge, "etcd_debugging_mvcc_compact_revision", "Same as quorate_kv_compacted_revision", &["quorate_kv_compacted_revision"]),
];

/// Copies the values from `texts`, Quorate's own metrics of this scrape, so that both names always agree.
pub(super) fn families(texts: [&str; 2], status: &Status, version: &str, flushes: Histogram) -> Vec<Family> {
    let mut families = vec![
        Family::info(
            "etcd_server_version",
            "Always 1; the label is the etcd version that clients see",
            "server_version",
            version.to_owned(),
        ),
        Family::info(
            "etcd_cluster_version",
            "Always 1; the label is the major and minor part of that version",
            "cluster_version",
            version
                .rsplit_once('.')
                .map_or(version, |(minor, _)| minor)
                .to_owned(),
        ),
        active_peers(status),
        Family::gauge(
            "etcd_server_is_learner",
            "1 if this replica is a learner, otherwise 0",
            f64::from(status.role == Role::Learner),
        ),
        Family::histogram(
            "etcd_disk_wal_fsync_duration_seconds",
            "Same as quorate_log_flush_seconds",
            flushes,
        ),
    ];
    families.extend(status.node.map(|node| {
        let help = "Always 1; the label is the member ID in hexadecimal";
        Family::info("etcd_server_id", help, "server_id", format!("{:x}", node.0))
    }));
    for &(make, name, help, series) in ALIASES {
        let lines = texts.iter().flat_map(|text| text.lines());
        let values = lines.filter_map(|line| series.iter().find_map(|series| sample_value(line, series)));
        families.extend(values.reduce(|a, b| a + b).map(|sum| make(name, help, sum)));
    }
    families
}

/// The metrics on peers and pending writes, which exist only under etcd's names.
pub(super) fn traffic_families(replica: &Replica, status: &Status) -> [Family; 5] {
    let (mut round_trips, mut failures) = (Vec::new(), Vec::new());
    for peer in &status.peers {
        let labels = vec![("To", format!("{:x}", peer.node.0))];
        let totals = replica.link_totals(peer.node);
        round_trips.push((labels.clone(), Value::Histogram(Box::new(totals.round_trips))));
        failures.push((labels, Value::Counter(totals.failed_dials as f64)));
    }
    let (sent, received) = replica.peer_bytes();
    [
        Family {
            name: "etcd_network_peer_round_trip_time_seconds",
            help: "Round trips on the liveness link; the label is the member ID in hexadecimal",
            samples: round_trips,
        },
        Family {
            name: "etcd_network_peer_sent_failures",
            help: "Failed attempts to open the liveness link; the label is the member ID in hexadecimal",
            samples: failures,
        },
        Family::counter(
            "etcd_network_peer_sent_bytes",
            "Bytes sent to all peers",
            sent as f64,
        ),
        Family::counter(
            "etcd_network_peer_received_bytes",
            "Bytes received from all peers",
            received as f64,
        ),
        Family::gauge(
            "etcd_server_proposals_pending",
            "Writes of this replica's etcd clients that wait for their outcome",
            replica.pending_writes() as f64,
        ),
    ]
}

fn active_peers(status: &Status) -> Family {
    let id = |node: NodeId| format!("{:x}", node.0);
    let samples = status.peers.iter().filter_map(|peer| {
        let labels = vec![("Local", id(status.node?)), ("Remote", id(peer.node))];
        Some((labels, Value::Gauge(f64::from(peer.linked))))
    });
    Family {
        name: "etcd_network_active_peers",
        help: "Same as quorate_peer_linked; the labels are member IDs in hexadecimal",
        samples: samples.collect(),
    }
}

fn sample_value(line: &str, series: &str) -> Option<f64> {
    let rest = line
        .strip_prefix(series)
        .filter(|rest| rest.starts_with([' ', '{']))?;
    rest.rsplit(' ').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_samples_of_the_series_match() {
        for (line, want) in [
            ("a 1", Some(1.0)),
            ("a{b=\"c d\"} 2.5", Some(2.5)),
            ("a_max 3", None),
            ("# HELP a 4", None),
        ] {
            assert_eq!(sample_value(line, "a"), want, "{line}");
        }
    }
}
