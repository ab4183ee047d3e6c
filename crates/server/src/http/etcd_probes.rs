//! Implements etcd's HTTP endpoints `/version`, `/health`, `/livez` and `/readyz`.

use std::fmt::Write as _;
use std::ops::Bound;
use std::time::Duration;

use http::{StatusCode, Uri};
use quorate_kv::KvAlarmKind;
use quorate_replica::{Readiness, Replica};
use quorate_types::format_error_chain;
use serde_json::json;
use tokio::time::Instant;

const READ_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) fn version(server: &str) -> String {
    let minor = server.rsplit_once('.').map_or(server, |(minor, _)| minor);
    json!({ "etcdserver": server, "etcdcluster": format!("{minor}.0") }).to_string()
}

pub(super) async fn health(replica: &Replica, uri: &Uri) -> (StatusCode, String) {
    let (code, health, reason) = match check_health(replica, uri).await {
        Ok(()) => (StatusCode::OK, "true", String::new()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, "false", reason),
    };
    (code, json!({ "health": health, "reason": reason }).to_string())
}

async fn check_health(replica: &Replica, uri: &Uri) -> Result<(), String> {
    if let Some(alarm) = alarms(replica).into_iter().find(|alarm| !is_excluded(uri, alarm)) {
        return Err(format!("ALARM {alarm}"));
    }
    let read = if parameters(uri).any(|parameter| parameter == "serializable=true") {
        serializable_read(replica).map(drop)
    } else if !replica.has_leader() {
        return Err("RAFT NO LEADER".to_owned());
    } else {
        linearizable_read(replica).await
    };
    read.map_err(|why| format!("RANGE ERROR:{why}"))
}

/// Serves `/livez`, `/readyz`, or one of their checks, as in `/readyz/linearizable_read`.
pub(super) async fn probe(replica: &Replica, uri: &Uri) -> (StatusCode, String) {
    let mut path = uri.path().splitn(3, '/').skip(1);
    let checks: &[&str] = match path.next() {
        Some("livez") => &["serializable_read"],
        _ => &["data_corruption", "serializable_read", "linearizable_read"],
    };
    let only = path.next();
    if only.is_some_and(|only| !checks.contains(&only)) {
        return (
            StatusCode::NOT_FOUND,
            format!("not found; the checks are {}\n", checks.join(", ")),
        );
    }
    let (mut report, mut has_failed) = (String::new(), false);
    for &check in checks {
        if is_excluded(uri, check) || only.is_some_and(|only| only != check) {
            continue;
        }
        let result = match check {
            "data_corruption" if alarms(replica).contains(&"CORRUPT") => {
                Err("alarm activated: CORRUPT".to_owned())
            }
            "data_corruption" => Ok(()),
            "serializable_read" => match serializable_read(replica) {
                Ok(LocalRead::NoState) => {
                    let _ = writeln!(report, "[+]{check} skipped: this replica has no state yet");
                    continue;
                }
                result => result.map(drop),
            },
            _ => match replica.readiness() {
                Readiness::Ready => linearizable_read(replica).await,
                Readiness::NotReady { why } => Err(why),
            },
        };
        has_failed |= result.is_err();
        let _ = match result {
            Ok(()) => writeln!(report, "[+]{check} ok"),
            Err(why) => writeln!(report, "[-]{check} failed: {why}"),
        };
    }
    if has_failed {
        (StatusCode::SERVICE_UNAVAILABLE, report)
    } else if parameters(uri).any(|parameter| parameter.starts_with("verbose")) {
        (StatusCode::OK, report + "ok\n")
    } else {
        (StatusCode::OK, "ok\n".to_owned())
    }
}

fn alarms(replica: &Replica) -> Vec<&'static str> {
    let raised = replica.stale_image().map(|image| image.kv_alarms());
    let raised = raised
        .unwrap_or_default()
        .into_iter()
        .map(|alarm| match alarm.kind {
            KvAlarmKind::NoSpace => "NOSPACE",
            KvAlarmKind::Corrupt => "CORRUPT",
        });
    let lacks_space = replica.kv_space().is_full() || replica.has_memory_alarm() || replica.has_disk_alarm();
    raised.chain(lacks_space.then_some("NOSPACE")).collect()
}

enum LocalRead {
    Done,
    /// The replica is loading its state or waiting for its cluster, which a restart would only delay.
    NoState,
}

/// Reads the first key from the local state, so that a probe hangs when the reads of clients do.
fn serializable_read(replica: &Replica) -> Result<LocalRead, String> {
    let image = replica.stale_image();
    let fault = replica.fault().borrow().clone();
    if let Some(fault) = fault {
        return Err(format!("stopped by a fault: {}", format_error_chain(&*fault)));
    }
    let Ok(image) = image else {
        return Ok(LocalRead::NoState);
    };
    std::hint::black_box(image.kv_rows((Bound::Unbounded, Bound::Unbounded)).next());
    Ok(LocalRead::Done)
}

async fn linearizable_read(replica: &Replica) -> Result<(), String> {
    // `read_anywhere` is a linearizable read that also works on a follower.
    let read = replica.read_anywhere(Instant::now() + READ_TIMEOUT).await;
    read.map(drop).map_err(|unavailable| unavailable.to_string())
}

fn parameters(uri: &Uri) -> impl Iterator<Item = &str> {
    uri.query().unwrap_or_default().split('&')
}

pub(super) fn has_probe_parameters(uri: &Uri) -> bool {
    parameters(uri).any(|parameter| parameter.starts_with("exclude=") || parameter.starts_with("verbose"))
}

fn is_excluded(uri: &Uri, name: &str) -> bool {
    parameters(uri).any(|parameter| parameter.strip_prefix("exclude=") == Some(name))
}
