//! Builds the `/metrics` page: the metrics of the replica, gRPC calls, the process and the etcd keyspace.
#![allow(clippy::cast_precision_loss, reason = "metrics are doubles")]

mod calls;
mod elected_roles;
mod etcd;
pub mod family;
mod format;
mod pools;
mod process;
mod worker_health;

use quorate_replica::{Replica, Status};
use quorate_types::Histogram;

use crate::environment::Environment;
pub(crate) use calls::MeteredRoutes;
use family::{Family, Value};
pub(crate) use format::Format;

/// The whole page, in the OpenMetrics text format.
pub(crate) fn text(
    replica: &Replica,
    routes: &MeteredRoutes,
    environment: &Environment,
    is_viewer: bool,
) -> String {
    let (status, etcd_version, flushes) = (
        replica.status(),
        environment.etcd_version,
        (environment.flush_times)(),
    );
    let mut families = replica_families(replica, &status, flushes);
    let mut program_text = String::new();
    if let Ok(image) = replica.stale_image() {
        program_text = (environment.program.metrics)(&image);
        let hides_names = !is_viewer && environment.hides_names(Some(&image));
        families.extend(elected_roles::families(&image, hides_names));
        families.extend(pools::families(&image, hides_names));
        families.push(worker_health::family(&image, hides_names));
    }
    families.extend(call_families(routes));
    families.push(Family::gauge(
        "quorate_forwarded_calls",
        "Open calls and streams that this replica forwards to another replica, or that wait for one",
        f64::from(routes.forwarding_permits.in_use()),
    ));
    families.extend(process::families());
    families.extend(etcd::traffic_families(replica, &status));
    let (server_text, replica_text) = (family::text(families), replica.metrics_text());
    let etcd_metrics = family::text(etcd::families(
        [&server_text, &replica_text],
        &status,
        etcd_version,
        flushes,
    ));
    // The replica's text must come last, because it ends with `# EOF`.
    let page = [server_text, etcd_metrics, program_text, replica_text].concat();
    // Print whole numbers as etcd does, because scripts compare them as integers. Only a sample's value can end
    // a line like this: a help text ends with a full stop.
    page.replace(".0\n", "\n")
}

fn replica_families(replica: &Replica, status: &Status, flushes: Histogram) -> Vec<Family> {
    let help = "Always 1; the label is the version of this replica";
    let mut families = vec![
        Family::info("quorate_build_info", help, "version", status.version.clone()),
        Family::histogram(
            "quorate_log_flush_seconds",
            "Time to write a batch to the log and sync it to disk",
            flushes,
        ),
    ];
    if let Ok(skew_ms) = replica.clock_skew_ms() {
        let help = "How far this host's wall clock is ahead of the cluster's log time";
        families.push(Family::gauge(
            "quorate_clock_skew_seconds",
            help,
            skew_ms as f64 / 1e3,
        ));
    }
    let Ok(image) = replica.stale_image() else {
        return families;
    };
    let voters = status.members.iter().filter(|(_, is_voter)| *is_voter).count() as u64;
    let learners = status.members.len() as u64 - voters;
    let gauges = [
        ("quorate_voters", "Number of voting members", voters),
        ("quorate_learners", "Number of members that do not vote", learners),
        ("quorate_kv_keys", "Number of etcd keys", image.kv_key_count()),
        (
            "quorate_kv_leases",
            "Number of etcd leases",
            image.kv_leases().count(),
        ),
        (
            "quorate_kv_revision",
            "Current revision of the etcd keys",
            image.kv_revision().0,
        ),
        (
            "quorate_kv_compacted_revision",
            "Revision of the last compaction of the etcd keys",
            image.kv_compacted().0,
        ),
    ];
    families.extend(gauges.map(|(name, help, value)| Family::gauge(name, help, value as f64)));
    families
}

/// The names and labels are those of gRPC servers in Go, such as etcd. A method appears with its first call.
fn call_families(routes: &MeteredRoutes) -> [Family; 5] {
    let (mut started, mut handled, mut latency) = (Vec::new(), Vec::new(), Vec::new());
    let (mut received_bytes, mut sent_bytes) = (0, 0);
    for method in routes.methods() {
        let totals = *method.totals();
        // etcd's dashboard counts the open watch and lease streams, also while there are none.
        let is_etcd_stream = method.kind == "bidi_stream" && method.service.starts_with("etcdserverpb.");
        if totals.started == 0 && !is_etcd_stream {
            continue;
        }
        let labels = vec![
            ("grpc_method", method.name.clone()),
            ("grpc_service", method.service.clone()),
            ("grpc_type", method.kind.to_owned()),
        ];
        // Report zero counts too. If a series appeared only with its first error, `rate` would miss that.
        for (code, count) in calls::GRPC_CODE_LABELS.into_iter().zip(totals.handled) {
            let labels = [vec![("grpc_code", code.to_owned())], labels.clone()].concat();
            handled.push((labels, Value::Counter(count as f64)));
        }
        if method.is_timed() {
            latency.push((labels.clone(), Value::Histogram(Box::new(totals.latency))));
        }
        started.push((labels, Value::Counter(totals.started as f64)));
        received_bytes += totals.received_bytes;
        sent_bytes += totals.sent_bytes;
    }
    let family = |name, help, samples| Family { name, help, samples };
    [
        family(
            "grpc_server_started",
            "gRPC and gateway calls started on this replica",
            started,
        ),
        family(
            "grpc_server_handled",
            "gRPC and gateway calls completed on this replica",
            handled,
        ),
        family(
            "grpc_server_handling_seconds",
            "Duration of unary calls on this replica, except those that wait for a lock or an election",
            latency,
        ),
        Family::counter(
            "etcd_network_client_grpc_received_bytes",
            "Bytes of gRPC messages received from clients",
            received_bytes as f64,
        ),
        Family::counter(
            "etcd_network_client_grpc_sent_bytes",
            "Bytes of gRPC messages sent to clients",
            sent_bytes as f64,
        ),
    ]
}
