//! Compares metrics with etcd's as text, and checks that etcd's alerts and dashboard have their series.

use std::path::Path;
use std::time::Instant;

use crate::runner::ScriptRunner;
use crate::servers::{LONG_TIMEOUT, POLL_INTERVAL, Servers, compares_etcd_with_itself};
use crate::{http, script};

const WRITES: &[&str] = &[
    "LeaseGrant ID: 1 TTL: 600",
    r#"Txn $times(5)[success { request_put { key: "a#" } } ]"#,
    r#"Txn $times(3)[success { request_put { key: "l#" lease: 1 } } ]"#,
    r#"DeleteRange key: "a" range_end: "b""#,
    r#"DeleteRange key: "none""#,
    r#"Txn success { request_txn { success { request_delete_range { key: "none" } } } }"#,
    r#"Txn failure { request_delete_range { key: "none" } }"#,
    "LeaseRevoke ID: 1",
    r#"Put key: "large" value: "$times(500000)[x]""#,
];
const LARGE_BYTES: f64 = 500_000.0;

const EQUAL: &[&str] = &[
    "etcd_mvcc_put_total",
    "etcd_mvcc_delete_total",
    "etcd_debugging_mvcc_current_revision",
    "etcd_server_has_leader",
    "etcd_server_is_learner",
    "etcd_server_proposals_pending",
    r#"grpc_server_started_total{grpc_method="LeaseKeepAlive""#,
    r#"grpc_server_started_total{grpc_method="Watch",grpc_service="etcdserverpb.Watch""#,
];

/// The other series in etcd's mixin that have an equivalent, each with its least value after `WRITES`.
const AT_LEAST: &[(&str, f64)] = &[
    ("etcd_disk_wal_fsync_duration_seconds_bucket", 1.0),
    ("etcd_mvcc_db_total_size_in_bytes", LARGE_BYTES),
    ("etcd_mvcc_db_total_size_in_use_in_bytes", LARGE_BYTES),
    ("etcd_network_client_grpc_received_bytes_total", 1.0),
    ("etcd_network_client_grpc_sent_bytes_total", 1.0),
    ("etcd_network_peer_received_bytes_total", 1.0),
    ("etcd_network_peer_round_trip_time_seconds_bucket", 1.0),
    ("etcd_network_peer_sent_bytes_total", 1.0),
    ("etcd_network_peer_sent_failures_total{To=", 0.0),
    ("etcd_server_leader_changes_seen_total", 1.0),
    ("etcd_server_proposals_applied_total", 1.0),
    ("etcd_server_proposals_committed_total", 1.0),
    ("etcd_server_proposals_failed_total", 0.0),
    ("etcd_server_quota_backend_bytes", 1.0),
    ("grpc_server_handled_total", 1.0),
    ("grpc_server_handling_seconds_bucket", 1.0),
    ("process_resident_memory_bytes", 1.0),
];

pub(crate) async fn run(etcd_dir: &Path) -> Result<(), String> {
    if compares_etcd_with_itself() {
        // A single member has no metrics on peers.
        return Ok(());
    }
    let servers = Servers::start(etcd_dir).await?;
    let (etcd, replicas) = (servers.etcd_endpoints(), servers.quorate_endpoints());
    for endpoints in [&etcd, &replicas] {
        let mut runner = ScriptRunner::new(endpoints, etcd_dir);
        for write in WRITES {
            runner.run_step(&script::parse_step(write)?).await;
        }
    }
    // Each replica counts a write only after the response.
    let deadline = Instant::now() + LONG_TIMEOUT;
    loop {
        match compare(&etcd[0], &replicas).await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(10 * POLL_INTERVAL).await,
            result => return result,
        }
    }
}

async fn compare(etcd: &str, replicas: &[String]) -> Result<(), String> {
    let etcd = http::metrics(etcd).await.map_err(|error| error.to_string())?;
    let (mut sent, mut received) = (0.0, 0.0);
    for replica in replicas {
        let page = http::metrics(replica).await.map_err(|error| error.to_string())?;
        for series in EQUAL {
            let (want, got) = (samples(&etcd, series), samples(&page, series));
            if want.is_empty() || want != got {
                return Err(format!("{series}: etcd has {want:?}, and Quorate {got:?}"));
            }
        }
        for &(series, least) in AT_LEAST {
            if sum(&page, series)? < least {
                return Err(format!("{series} is below {least}"));
            }
        }
        if let Some(line) = page.lines().find(|line| line.ends_with(".0")) {
            return Err(format!("a whole number has a fraction: {line}"));
        }
        sent += sum(&page, "etcd_network_peer_sent_bytes_total")?;
        received += sum(&page, "etcd_network_peer_received_bytes_total")?;
    }
    if f64::min(sent, received) < 2.0 * LARGE_BYTES {
        return Err(format!(
            "two followers have the large value, but peers sent {sent} bytes and received {received}"
        ));
    }
    Ok(())
}

fn samples<'a>(page: &'a str, series: &str) -> Vec<&'a str> {
    page.lines().filter(|line| line.starts_with(series)).collect()
}

fn sum(page: &str, series: &str) -> Result<f64, String> {
    let lines = samples(page, series).into_iter();
    let values = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    values
        .reduce(|a, b| a + b)
        .ok_or_else(|| format!("{series} is missing"))
}
